package sim

import (
	"bytes"
	"encoding/binary"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

var scriptCount = flag.Uint64("sim.scripts", 30, "the number of scripts of TestListenersAgree")

// TestListenersAgree runs one random script on a normal listener, where the router takes part in every rule, and on a listener of role
// broker, where the broker is alone. After each step, the clients must have seen the same, and the queues must be the same.
func TestListenersAgree(t *testing.T) {
	t.Parallel()
	for seed := uint64(1); seed <= testsize.Pick(4, *scriptCount); seed++ {
		Simulated(t, fmt.Sprint(seed), func(s *Simulation) {
			normal, direct := newScriptRun(s, "normal", seed), newScriptRun(s, "broker", seed)
			var before []string
			for step := range 150 {
				normal.step()
				direct.step()
				time.Sleep(7 * time.Second) // longer than a commit waits for its work
				got, want := normal.observe(), direct.observe()
				if !slices.Equal(got, want) {
					s.Fatalf("after step %d, only on the normal listener:\n  %s\nonly on the listener of role broker:\n  %s\nthe script:\n  %s",
						step, lines(without(got, want)), lines(without(want, got)), lines(direct.script))
				}
				for _, fact := range without(want, before) {
					direct.script = append(direct.script, "    "+fact)
				}
				before = want
			}
		})
	}
}

func lines(list []string) string { return strings.Join(list, "\n  ") }

func without(list, others []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(others, s) })
}

// A scriptRun is one side of TestListenersAgree: a router and the clients of one of its listeners.
type scriptRun struct {
	sim     *Simulation
	random  *rand.Rand
	port    int
	manager *Agent
	clients [2]*oddClient
	script  []string // the frames that the clients have sent, and what they saw
}

func newScriptRun(s *Simulation, role string, seed uint64) *scriptRun {
	r := NewRouter(s, role, "standalone", []string{StoreSection(s), QueueSection("dead"), TopicSection("news"), TopicSection("sport"),
		Section("queue", Attributes{"name": "q", "maxDeliveryAttempts": 3, "deadLetterAddress": "dead"})})
	x := &scriptRun{sim: s, random: rand.New(rand.NewPCG(seed, 0)), port: r.Listen(Attributes{"role": role})}
	Start(r)
	x.manager = r.Agent(s)
	return x
}

// A pacedSocket lets the router finish with each frame before the next arrives. The order in which links get their turns would
// otherwise be a matter of chance.
type pacedSocket struct{ net.Conn }

func (x *scriptRun) dialPaced() net.Conn {
	socket, err := x.sim.Dial(x.port)
	if err != nil {
		x.sim.Fatal(err)
	}
	return pacedSocket{socket}
}

func (s pacedSocket) Write(frames []byte) (written int, err error) {
	for err == nil && written < len(frames) {
		size := len(amqp.HeaderAMQP)
		if rest := frames[written:]; !bytes.HasPrefix(rest, amqp.HeaderAMQP[:]) {
			size = int(binary.BigEndian.Uint32(rest))
		}
		_, err = s.Conn.Write(frames[written : written+size])
		written += size
		time.Sleep(20 * time.Millisecond)
	}
	return written, err
}

func (x *scriptRun) step() {
	i := x.random.IntN(len(x.clients))
	name := fmt.Sprint("client", i)
	switch c := x.clients[i]; {
	case c == nil:
		s := OpenConn(x.sim, x.dialPaced(), name).Session()
		s.Conn.Do(func() {
			s.Conn.OnWrite = func(p amqp.Performative) { x.script = append(x.script, name+": "+describeFrame(p)) }
		})
		x.clients[i] = newOddClient(x.random, s, []string{"q", "q", "dead"}, []string{"news", "sport"})
	case Chance(x.random, 100):
		x.clients[i] = nil
		x.script = append(x.script, name+" leaves")
		Pick(x.random, c.session.Conn.Close, c.session.Conn.Cut)()
	default:
		waiting := x.receiversWithCredit()
		c.mustPoll = func(l *Link) bool {
			return slices.ContainsFunc(waiting, func(other *Link) bool { return other != l && other.Address == l.Address })
		}
		c.step()
	}
}

// receiversWithCredit returns the receivers that wait for messages. An address gets at most one, because nothing specifies which of
// several receives a message.
func (x *scriptRun) receiversWithCredit() (waiting []*Link) {
	for _, c := range x.clients {
		if c == nil {
			continue
		}
		c.session.Conn.Do(func() {
			for _, l := range c.session.Links {
				if l.Role == amqp.RoleReceiver && l.PeerDetach == nil && l.Credit() > 0 {
					waiting = append(waiting, l)
				}
			}
		})
	}
	return waiting
}

// observe returns all that the clients have seen so far, and what management shows. It leaves out generated names and the amount of
// a sender's credit.
func (x *scriptRun) observe() (facts []string) {
	for _, c := range x.clients {
		if c != nil {
			c.session.Conn.Do(func() { facts = append(facts, c.seen()...) })
		}
	}
	var stored []string
	for _, q := range x.manager.Rows("queue", "name", "msgDepth", "unsettled") {
		if q["name"] == "q" || q["name"] == "dead" {
			stored = append(stored, fmt.Sprint(q))
		}
	}
	for _, s := range x.manager.Rows("subscription", "topic", "subscriptionName", "durable", "shared", "selector", "msgDepth", "consumerCount") {
		stored = append(stored, fmt.Sprint(s))
	}
	slices.Sort(stored)
	return append(facts, stored...)
}

// seen describes the answers that the client has got. The caller holds the lock.
func (c *oddClient) seen() (facts []string) {
	add := func(l *Link, format string, args ...any) {
		facts = append(facts, fmt.Sprintf("%s, handle %d: ", c.session.Conn.Container, l.Handle)+fmt.Sprintf(format, args...))
	}
	for _, l := range c.session.Links {
		switch {
		case l.Answer == nil:
			add(l, "no answer")
		case l.PeerDetach != nil:
			add(l, "detached, refused %v, closed %v, error %s", l.Refused(), l.PeerDetach.Closed, conditionOf(l.PeerDetach.Error))
		case l.Role == amqp.RoleSender:
			add(l, "has credit %v", l.Credit() > 0)
		default:
			add(l, "has credit %d", l.Credit())
		}
	}
	for _, d := range c.sent {
		o := ParseOutcome(d.PeerState)
		add(d.Link, "delivery %d has the outcome %v %s", d.ID, Outcome{Code: o.Code}, conditionOf(o.Err))
	}
	received := map[*Link]int{}
	for _, id := range slices.Sorted(maps.Keys(c.session.Received)) {
		d := c.session.Received[id]
		received[d.Link]++
		var err error
		if d.Message, err = amqp.DecodeMessage(d.Payload); err != nil {
			add(d.Link, "%v", err)
			continue
		}
		add(d.Link, "message %d is %q, with delivery-count %d", received[d.Link], d.Body(), d.Header().DeliveryCount)
	}
	slices.Sort(facts)
	return facts
}

func conditionOf(e *amqp.Error) amqp.Symbol {
	if e == nil {
		return "none"
	}
	return e.Condition
}

func describeFrame(p amqp.Performative) string {
	switch p := p.(type) {
	case *amqp.Attach:
		text := fmt.Sprintf("attach %d, %s %q", p.Handle, p.Role, p.Name)
		switch {
		case p.Role == amqp.RoleReceiver:
			filter, _ := p.Source.Filter.Value()
			return fmt.Sprintf("%s from %s, mode %q, filter %v", text, p.Source.Address.V, p.Source.DistributionMode, filter)
		case p.Target == nil:
			return text + " to the coordinator"
		}
		return fmt.Sprintf("%s to %q, dynamic %v", text, p.Target.Address.V, p.Target.Dynamic)
	case *amqp.Transfer:
		return fmt.Sprintf("transfer %d on %d, state %v", p.DeliveryID.V, p.Handle, ParseOutcome(p.State))
	case *amqp.Disposition:
		return fmt.Sprintf("disposition of %d, settled %v, %v", p.First, p.Settled, ParseOutcome(p.State))
	case *amqp.Flow:
		return fmt.Sprintf("flow on %d, credit %d, drain %v", p.Handle.V, p.LinkCredit.V, p.Drain)
	}
	return fmt.Sprintf("%T %+v", p, p)
}
