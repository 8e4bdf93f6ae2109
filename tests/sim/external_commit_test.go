package sim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// TestExternalCommitsUnderFaults sends transactions to an external broker over link routes and an autolink, and cuts a connection on their way
// (RT L41, L42). The broker has all messages of a transaction or none, as its outcome says, and a second broker gets nothing.
func TestExternalCommitsUnderFaults(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 16, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		Simulate(t, Pick(random, time.Millisecond, 20*time.Millisecond), func(s *Simulation) {
			w := &externalCommits{t: s, random: random}
			w.start()
			for round := range 12 {
				time.Sleep(20 * time.Second) // for the routers to reconnect
				w.transact(round)
			}
			w.second.ExpectQueued("second")
		})
	})
}

// externalCommits is one run of TestExternalCommitsUnderFaults.
type externalCommits struct {
	t      *Simulation
	random *rand.Rand
	chain  []*Router // from the broker to the edge router
	second *Router
}

func (w *externalCommits) start() {
	broker := Interior(w.t, "B", QueueSection("routed"), QueueSection("linked"))
	w.second = Interior(w.t, "B2", QueueSection("second"))
	waypoint := Section("address", Attributes{"prefix": "linked", "waypoint": true})
	sections := []string{waypoint, Section("autoLink", Attributes{"address": "linked", "direction": "out", "connection": "B"})}
	connector := func(b *Router) string {
		return Section("connector", Attributes{"name": b.ID, "role": "route-container", "port": b.Listen(Attributes{"role": "broker"})})
	}
	route := func(prefix string, b *Router) string {
		return Section("linkRoute", Attributes{"prefix": prefix, "direction": "in", "connection": b.ID})
	}
	far := Interior(w.t, "F", append(sections, connector(broker), route("$coordinator", broker), route("routed", broker))...)
	hub := Interior(w.t, "H", waypoint).Join(far)
	fork := Interior(w.t, "G").Join(hub)
	beside := Pick(w.random, far, fork)
	beside.Sections = append(beside.Sections, connector(w.second), route("second", w.second))
	w.chain = []*Router{broker, far, hub, Edge(w.t, "E", waypoint).Join(hub)}
	Start(append(w.chain, fork, w.second)...)
}

func (w *externalCommits) transact(round int) {
	at := 1 + w.random.IntN(3)
	s := w.chain[at].Connect(w.t)
	x, story := s.Controller().Declare(), fmt.Sprint("round ", round, " at ", w.chain[at].ID)
	var senders []*Sender
	for range 1 + w.random.IntN(4) {
		senders = append(senders, s.Sender(Pick(w.random, SenderKinds...), Pick(w.random, "routed", "linked")))
	}
	fault := Pick(w.random, "", "", "cut", "cut", "second", "routed.missing", "nowhere")
	if fault != "" && fault != "cut" {
		senders = append(senders, s.Sender(Anonymous, fault))
	}
	for _, l := range append(senders, x.Controller.Sender) {
		l.AwaitCredit()
	}
	for _, l := range senders {
		presettled := w.random.IntN(3) == 0
		l.Buffer(Durable(fmt.Sprint(round)), x.Enlist, func(d *Delivery) { d.Presettled = presettled })
		if w.random.IntN(3) == 0 {
			l.Detach()
			story += ", closed"
		}
		story += fmt.Sprint(", ", l.Kind, " to ", l.Address, " presettled ", presettled)
	}
	commit := x.Controller.Buffer(Command(amqp.CodeDischarge, x.ID, false))
	if hop := w.random.IntN(at); fault == "cut" {
		time.Sleep(UpTo(w.random, Pick(w.random, 10*time.Millisecond, 200*time.Millisecond)))
		w.t.Network.Reset(simnet.Between(w.chain[hop].ID, w.chain[hop+1].ID))
	}
	s.Conn.Await("the commit's outcome", func() bool { return commit.Answered() || x.Controller.Lost() != nil })
	got := ParseOutcome(Locked(s.Conn, func() amqp.Raw { return commit.PeerState }))
	s.Conn.Close()
	time.Sleep(time.Second)
	switch stored := w.takeStored(); {
	case fault == "" && got.Code != amqp.CodeAccepted,
		stored != len(senders) && (stored > 0 || got.Code == amqp.CodeAccepted),
		stored > 0 && got.RejectedWith(CondRollback):
		w.t.Errorf("%s, fault %q: outcome %v, and %d messages stored", story, fault, got, stored)
	}
}

func (w *externalCommits) takeStored() (count int) {
	s := w.chain[0].Connect(w.t)
	defer s.Conn.Close()
	for _, queue := range []string{"routed", "linked"} {
		for _, d := range s.Receiver(queue).Drain(100) {
			d.Settle(amqp.StateAccepted)
			count++
		}
	}
	return count
}
