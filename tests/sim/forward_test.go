package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// TestForwarding moves messages without ids from two sources to a queue or topic, through random faults. Each must arrive once and in
// order (QUEUE 14). Only the replacement of the target's store excuses a second copy, which must be marked.
func TestForwarding(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 4, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		latency := Pick(random, time.Millisecond, 5*time.Millisecond, 20*time.Millisecond)
		Simulate(t, latency, func(s *Simulation) {
			s.DiskLatency = Pick(random, 0, latency, 3*latency)
			f := &forwarding{Simulation: s, random: random, latency: latency}
			defer func() {
				if s.Failed() {
					s.Logf("%s\nrepeat it with: -sim.seed %d", strings.Join(f.trace, "\n"), seed)
				}
			}()
			f.build()
			for range 10 {
				f.disturb()
			}
			f.finish()
			for _, spoke := range []*Spoke{f.target, f.sources[0].Spoke, f.sources[1].Spoke} { // few seeds have this fault at every kind of spoke
				f.leaveDeadEnd(spoke, Nothing)
			}
		})
	})
}

// A forwarding is one run of [TestForwarding]. Its applications act between the faults, so their own retries hide nothing.
type forwarding struct {
	*Simulation
	random  *rand.Rand
	latency time.Duration
	trace   []string

	hub     *Router
	sources []*forwardSource
	target  *Spoke
	inbox   string // the queue or subscription at which the messages end
}

type forwardSource struct {
	*Spoke
	address, queue string // to which its application sends, and which forwards
	sent, received int
	repeatFrom     int // the messages from this number to repeatTo may come once more, in order
	repeatTo       int
}

func (f *forwarding) note(words ...any) {
	f.trace = append(f.trace, time.Now().Format("15:04:05.000 ")+strings.TrimSpace(fmt.Sprintln(words...)))
}

func (f *forwarding) build() {
	f.hub = Interior(f, "H")
	limit := Pick(f.random, 40, 100_000)
	to, sections := "orders", []string{Section("queue", Attributes{"name": "orders", "maxCount": limit})}
	f.inbox = to
	if Chance(f.random, 3) {
		f.inbox = "news::orders"
		to, sections = "news", []string{
			Section("topic", Attributes{"name": "news", "maxCount": limit}), Section("subscription", Attributes{"name": "orders", "topic": "news"}),
		}
	}
	f.target = f.newSpoke("T", sections...)
	f.sources = []*forwardSource{
		{Spoke: f.newSpoke("A", ForwardingQueue("outbox", to, nil)), address: "outbox", queue: "outbox"},
		{Spoke: f.newSpoke("B", TopicSection("sales"), Section("subscription", Attributes{"name": "copy", "topic": "sales", "forwardTo": to})), address: "sales", queue: "sales::copy"},
	}
	Start(slices.Concat([]*Router{f.hub}, f.target.Members, f.sources[0].Members, f.sources[1].Members)...)
	time.Sleep(10 * time.Second)
}

func (f *forwarding) newSpoke(id string, sections ...string) *Spoke {
	kind := Pick(f.random, SpokeKinds...)
	f.note(id, kind, strings.Fields(strings.Join(sections, "")))
	return NewSpoke(f.hub, id, kind, append(sections, QueueSection(probeQueue(id)))...)
}

// disturb has a source send a burst, and causes faults while that is on its way.
func (f *forwarding) disturb() {
	source := Pick(f.random, f.sources...)
	victim := Pick(f.random, source.Spoke, f.target)
	fault := Pick(f.random, "cut", "cut", "outage", "kill", "kill", "stop", "transfer", "power failure", "hub", "new store", "dead end", "dead end")
	if fault == "dead end" { // its time limit does not allow for the recovery from an earlier fault
		time.Sleep(20 * time.Second)
	}
	host := victim.Host()
	f.send(source)
	time.Sleep(UpTo(f.random, 4*f.latency))
	unblock := Nothing
	if Chance(f.random, 2) {
		unblock = f.Network.Block(Pick(f.random, victim.Uplink, victim.Downlink))
		time.Sleep(UpTo(f.random, time.Second))
	}
	f.note(source.queue, "has sent", source.sent, "before", fault, "at", host.ID)
	switch fault {
	case "outage":
		heal := f.Network.Block(victim.Link)
		time.Sleep(Pick(f.random, 20*time.Second, 20*time.Second, 2*time.Minute, 12*time.Minute))
		defer heal()
	case "kill":
		KillAndWait(host)
		Start(host)
	case "stop":
		host.Process.Terminate(f)
		Start(host)
	case "transfer":
		if len(victim.Members) > 1 {
			_ = host.Process.(*SimProcess).Cluster("broker").Transfer(victim.Followers(host)[0].ID) // A failure is a fault too.
		}
	case "power failure":
		victim.Kill()
		time.Sleep(UpTo(f.random, time.Minute))
		Start(victim.Members...)
	case "hub":
		KillAndWait(f.hub)
		Start(f.hub)
	case "new store":
		f.replaceStore(source, victim, unblock)
		return
	case "dead end":
		f.leaveDeadEnd(victim, unblock)
		return
	}
	f.Network.Reset(victim.Link)
	unblock()
	time.Sleep(UpTo(f.random, Pick(f.random, time.Second, 15*time.Second)))
	if Chance(f.random, 2) {
		f.receive()
	}
}

// leaveDeadEnd resets a spoke's connections at its own end only, and may restart it. The hub must reach the spoke again long before
// the idle time-out of 16 s ends the dead connections (EDGE 7).
func (f *forwarding) leaveDeadEnd(victim *Spoke, unblock func()) {
	limit := 5 * time.Second // a connector waits for 2 s
	for _, r := range victim.Members {
		f.ResetAt(r, f.hub)
	}
	unblock()
	if len(victim.Members) == 1 && Chance(f.random, 3) {
		f.note("and a restart")
		victim.Kill()
		Start(victim.Members...)
		limit = 8 * time.Second // the hub waits for 5 s of silence
	}
	time.Sleep(limit)
	s := f.hub.Connect(f)
	defer s.Conn.Cut()
	l := s.Sender(Anonymous, probeQueue(victim.Members[0].ID))
	if d := l.Send(Text("probe")); !l.Within(time.Second, d.Answered) {
		f.Fatalf("a message from the hub does not reach %s %v after the reset", victim.Members[0].ID, limit)
	} else {
		d.ExpectOutcome(amqp.CodeAccepted)
	}
}

// probeQueue returns the queue that shows whether a spoke is reached, for the id of the spoke or of one of its routers.
func probeQueue(id string) string { return "probe." + id[:1] }

// replaceStore first takes what the target has. A source loses the rest with its store.
func (f *forwarding) replaceStore(source *forwardSource, victim *Spoke, unblock func()) {
	heal := f.Network.Block(victim.Link)
	defer heal()
	f.Network.Reset(victim.Link)
	unblock()
	time.Sleep(2 * time.Second)
	f.receive()
	victim.ReplaceStore()
	time.Sleep(10 * time.Second)
	if victim != f.target {
		source.sent, source.repeatTo = source.received, 0
		return
	}
	for _, s := range f.sources {
		s.repeatFrom, s.repeatTo = 0, s.received
	}
}

func (f *forwarding) send(source *forwardSource) {
	s := source.Host().Connect(f)
	defer s.Conn.Cut()
	messages := Numbered(1 + f.random.IntN(60))
	for i := range messages {
		padding := strings.Repeat("x", Pick(f.random, 0, 0, 0, 0, 0, 500, 500, 40_000))
		messages[i] = Pick(f.random, Text, Durable)(fmt.Sprint(slices.Index(f.sources, source), " ", source.sent, " ", padding))
		source.sent++
	}
	s.Sender(Named, source.address).Put(messages...)
}

// receive checks the target's messages, until it has had none for a while.
func (f *forwarding) receive() {
	s := f.target.Host().Connect(f)
	l := s.Receiver(f.inbox)
	l.AcceptAll()
	for more := true; more; {
		time.Sleep(2 * time.Second)
		got := l.Unread()
		more = len(got) > 0
		if !more {
			got = l.Drain(1)
			time.Sleep(time.Second)
			got = append(got, l.Unread()...)
		}
		for _, d := range got {
			f.check(d)
		}
	}
	s.Conn.Close()
}

func (f *forwarding) check(d *Delivery) {
	words := strings.Fields(d.Body())
	source := f.sources[words[0][0]-'0']
	switch n, _ := strconv.Atoi(words[1]); {
	case n == source.received:
		source.received, source.repeatTo = n+1, 0
	case n >= source.repeatFrom && n < source.repeatTo && d.Header().DeliveryCount > 0:
		source.repeatFrom = n + 1
	default:
		f.Fatalf("got the message %d of %s with %+v, want %d", n, source.queue, d.Header(), source.received)
	}
}

func (f *forwarding) finish() {
	for range 3 {
		time.Sleep(20 * time.Second)
		f.receive()
	}
	for _, s := range f.sources {
		if s.received != s.sent {
			f.Errorf("%d of the %d messages of %s have arrived", s.received, s.sent, s.queue)
		}
		s.Host().Agent(f).Await("queue", s.queue, Attributes{"msgDepth": 0})
	}
}
