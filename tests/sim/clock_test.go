package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// TestClocksThatStep sets the clocks of a site and its centre at random, and crashes their brokers, while messages wait with a time to live or
// a delay. Each duration must keep its length, also in a forwarded message (QUEUE 13.11, 14.7).
func TestClocksThatStep(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 4, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		Simulate(t, Pick(random, time.Millisecond, 5*time.Millisecond), func(s *Simulation) {
			w := &steppingClocks{Simulation: s, random: random}
			defer func() {
				if s.Failed() {
					s.Logf("%s\nrepeat it with: -sim.seed %d", strings.Join(w.trace, "\n"), seed)
				}
			}()
			w.build()
			for round := 0; round < 3 && !s.Failed(); round++ {
				w.runRound()
			}
		})
	})
}

// A steppingClocks is one run of [TestClocksThatStep].
type steppingClocks struct {
	*Simulation
	random *rand.Rand
	trace  []string

	hub          *Router
	centre, site *Spoke
}

func (w *steppingClocks) note(words ...any) {
	w.trace = append(w.trace, time.Now().Format("15:04:05.000 ")+strings.TrimSpace(fmt.Sprintln(words...)))
}

func (w *steppingClocks) build() {
	centre, site := Pick(w.random, SpokeKinds...), Pick(w.random, SpokeKinds...)
	w.note("centre", centre, "site", site)
	w.hub = Interior(w, "H")
	w.centre = NewSpoke(w.hub, "C", centre, QueueSection("sales"))
	w.site = NewSpoke(w.hub, "S", site, QueueSection("expiring"), QueueSection("delayed"), ForwardingQueue("outbox", "sales", nil))
	w.step(w.centre)
	w.step(w.site)
	Start(slices.Concat([]*Router{w.hub}, w.centre.Members, w.site.Members)...)
	time.Sleep(20 * time.Second)
}

// step sets the clock of one member, or the clocks of all, one after the other.
func (w *steppingClocks) step(at *Spoke) {
	ahead, members := Pick[time.Duration](w.random, 0, -1, 1)*UpTo(w.random, Pick(w.random, 10*time.Minute, 72*time.Hour)), at.Members
	if Chance(w.random, 3) {
		members = []*Router{Pick(w.random, members...)}
	}
	for _, m := range members {
		w.note("the clock of", m.ID, "is ahead by", ahead)
		m.Skew.Store(int64(ahead))
		time.Sleep(UpTo(w.random, 2*time.Second))
	}
}

// runRound sends messages whose durations end together, disturbs their brokers, and counts them shortly before and after that end.
func (w *steppingClocks) runRound() {
	const duration, margin = 3 * time.Minute, 10 * time.Second
	s, end := w.hub.Connect(w), time.Now().Add(duration)
	defer s.Conn.Close()
	living := Durable("living")
	living.Header.TTL = amqp.Some(uint32(duration.Milliseconds()))
	s.Sender(Named, "expiring").Put(living)
	s.Sender(Named, "outbox").Put(living)
	s.Sender(Named, "delayed").Put(Delayed("delayed", 180_000))
	for range 3 {
		w.disturb(Pick(w.random, w.centre, w.site))
	}
	time.Sleep(time.Until(end.Add(-margin)))
	w.expectWaiting("before", 1)
	time.Sleep(2 * margin)
	w.expectWaiting("after", 0)
	in := s.Receiver("delayed")
	Accept(in.Fetch("delayed"))
	in.ExpectOnly()
}

func (w *steppingClocks) disturb(at *Spoke) {
	w.step(at)
	time.Sleep(5 * time.Second) // only a running broker can tell a step from the passing of time
	host, fault := at.Host(), Pick(w.random, "none", "kill", "stop", "power failure")
	w.note(fault, "at", host.ID)
	switch fault {
	case "kill":
		KillAndWait(host)
		Start(host)
	case "stop":
		host.Process.Terminate(w)
		Start(host)
	case "power failure":
		at.Kill()
		time.Sleep(time.Second)
		Start(at.Members...)
	}
	time.Sleep(20 * time.Second)
}

func (w *steppingClocks) expectWaiting(when string, want int) {
	for _, host := range []*Router{w.centre.Host(), w.site.Host()} {
		for _, row := range host.Query(w, "queue", "name", "msgDepth", "scheduledCount") {
			got := row[map[any]string{"sales": "msgDepth", "expiring": "msgDepth", "delayed": "scheduledCount"}[row["name"]]]
			if got != nil && fmt.Sprint(got) != fmt.Sprint(want) {
				w.Errorf("%s the end of their duration, %v messages wait in %v, want %d", when, got, row["name"], want)
			}
		}
	}
}
