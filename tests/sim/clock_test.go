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
// a delay. Each duration must keep its length, also in a forwarded message. Once a broker has loaded a message from its store, a step back lengthens
// its time to live, and its delay follows the wall clock. No message expires early (QUEUE 13.11, 14.7).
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
			for round := 0; round < clockRounds && !s.Failed(); round++ {
				w.runRound(fmt.Sprint(round))
			}
		})
	})
}

const clockRounds = 3

// A clockShift says by how much steps have changed the durations of a round's messages at one broker.
type clockShift struct {
	loaded      bool          // the broker has loaded the messages from its store
	expiry, due time.Duration // positive = later
	earliestDue time.Duration // the least value of due
}

// A steppingClocks is one run of [TestClocksThatStep].
type steppingClocks struct {
	*Simulation
	random *rand.Rand
	trace  []string

	hub          *Router
	centre, site *Spoke
	shifts       map[*Spoke]*clockShift
}

func (w *steppingClocks) note(words ...any) {
	w.trace = append(w.trace, time.Now().Format("15:04:05.000 ")+strings.TrimSpace(fmt.Sprintln(words...)))
}

func (w *steppingClocks) build() {
	centre, site := Pick(w.random, SpokeKinds...), Pick(w.random, SpokeKinds...)
	w.note("centre", centre, "site", site)
	w.hub = Interior(w, "H")
	var atCentre, atSite []string
	for round := range clockRounds { // a message may outlive its round
		r := fmt.Sprint(round)
		atCentre = append(atCentre, QueueSection("sales"+r))
		atSite = append(atSite, QueueSection("expiring"+r), QueueSection("delayed"+r), ForwardingQueue("outbox"+r, "sales"+r, nil))
	}
	w.centre, w.site = NewSpoke(w.hub, "C", centre, atCentre...), NewSpoke(w.hub, "S", site, atSite...)
	w.step(w.centre)
	w.step(w.site)
	Start(slices.Concat([]*Router{w.hub}, w.centre.Members, w.site.Members)...)
	time.Sleep(20 * time.Second)
}

// aheadAt returns by how much the time of a spoke's broker is ahead: the median of its members' clocks.
func aheadAt(at *Spoke) time.Duration {
	var all []int64
	for _, m := range at.Members {
		all = append(all, m.Skew.Load())
	}
	slices.Sort(all)
	return time.Duration(all[len(all)/2])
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
func (w *steppingClocks) runRound(round string) {
	const duration, margin = 3 * time.Minute, 10 * time.Second
	s, end := w.hub.Connect(w), time.Now().Add(duration)
	defer s.Conn.Close()
	living := Durable("living")
	living.Header.TTL = amqp.Some(uint32(duration.Milliseconds()))
	s.Sender(Named, "expiring"+round).Put(living)
	s.Sender(Named, "outbox"+round).Put(living)
	s.Sender(Named, "delayed"+round).Put(Delayed("delayed", 180_000))
	w.shifts = map[*Spoke]*clockShift{w.centre: {}, w.site: {}}
	for range 3 {
		w.disturb(Pick(w.random, w.centre, w.site))
	}
	centre, site := w.shifts[w.centre], w.shifts[w.site]
	for _, at := range []time.Time{end.Add(-margin), end.Add(margin)} {
		time.Sleep(time.Until(at))
		expect := func(spoke *Spoke, queue, attribute string, earliest, latest time.Duration) {
			if late := time.Since(end); late < earliest-margin/2 {
				w.expectWaiting(spoke, queue+round, attribute, 1)
			} else if late > latest+margin/2 {
				w.expectWaiting(spoke, queue+round, attribute, 0)
			}
		}
		expect(w.centre, "sales", "msgDepth", centre.expiry, centre.expiry)
		expect(w.site, "expiring", "msgDepth", site.expiry, site.expiry)
		expect(w.site, "delayed", "scheduledCount", site.earliestDue, site.due) // a message that was due stays so until the next start
	}
	if site.due <= 0 {
		in := s.Receiver("delayed" + round)
		Accept(in.Fetch("delayed"))
		in.ExpectOnly()
	}
}

func (w *steppingClocks) disturb(at *Spoke) {
	shift, before := w.shifts[at], aheadAt(at)
	w.step(at)
	if back := before - aheadAt(at); shift.loaded {
		shift.expiry, shift.due = shift.expiry+max(0, back), shift.due+back
		shift.earliestDue = min(shift.earliestDue, shift.due)
	}
	time.Sleep(5 * time.Second) // only a running broker can tell a step from the passing of time
	host, fault := at.Host(), Pick(w.random, "none", "kill", "stop", "power failure")
	w.note(fault, "at", host.ID)
	shift.loaded = shift.loaded || fault != "none"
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

func (w *steppingClocks) expectWaiting(at *Spoke, queue, attribute string, want int) {
	var got any
	for _, row := range at.Host().Query(w, "queue", "name", attribute) {
		if row["name"] == queue {
			got = row[attribute]
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		w.Errorf("at %s, the %s of %s is %v, want %d; the shifts are %+v", time.Now().Format("15:04:05"), attribute, queue, got, want, *w.shifts[at])
	}
}
