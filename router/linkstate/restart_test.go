package linkstate

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"qdrouter/internal/testkit/testsize"
)

var restartSeeds = flag.Int("restart.seeds", 150, "the number of seeds for each case of TestRestartsAmongDelays")

// One router restarts and changes its addresses while others pause and connections stall, so that messages of its exited processes
// arrive late. Routes and addresses converge soon after the last fault, with bounded traffic.
func TestRestartsAmongDelays(t *testing.T) {
	testsize.Long(t)
	const (
		within      = 40 * time.Second // a lost message is repaired by the next periodic RA
		maxMessages = 20_000
	)
	for _, percent119 := range []int{0, 40, 100} {
		t.Run(fmt.Sprint(percent119, "% of 1.19"), func(t *testing.T) {
			t.Parallel()
			for seed := range *restartSeeds {
				rnd := rand.New(rand.NewPCG(uint64(seed), 1))
				n := smallNetwork(rnd, percent119)
				end := n.injectFaults(rnd)
				storm := func() bool { return n.countMessages() > maxMessages }
				if n.runUntil(end.Add(within), storm) {
					t.Fatalf("seed %d: more than %d messages: %v", seed, maxMessages, n.sent)
				}
				if s := n.wrong(); s != "" {
					t.Errorf("seed %d: %v after the last fault: %s", seed, within, s)
				}
			}
		})
	}
}

// countMessages counts the messages that have been put on a link, except HELLO.
func (n *network) countMessages() int {
	return n.sent[OpcodeRA] + n.sent[OpcodeLSR] + n.sent[OpcodeLSU] + n.sent[OpcodeMAR] + n.sent[OpcodeMAU]
}

// smallNetwork returns a converged ring of four to seven routers with up to two chords. Each router has one address.
func smallNetwork(rnd *rand.Rand, percent119 int) *network {
	n := newNetwork()
	size := 4 + rnd.IntN(4)
	for i := range size {
		r := n.add(fmt.Sprint("r", i))
		r.old = rnd.IntN(100) < percent119
		r.start(upTo(rnd, time.Second))
		r.attach("M0"+r.id, TreatBalanced)
	}
	for i := range size + rnd.IntN(3) {
		to := i + 1
		if i >= size {
			to += rnd.IntN(size - 1)
		}
		n.link(n.routers[i%size], n.routers[to%size], 1, ms+upTo(rnd, 50*ms))
	}
	n.run(15*time.Second + upTo(rnd, 10*time.Second))
	clear(n.sent)
	return n
}

// injectFaults schedules a series of faults around the first router, and returns when the last one ends.
func (n *network) injectFaults(rnd *rand.Rand) (end time.Time) {
	origin, at := n.routers[0], n.now
	for i := range 4 + rnd.IntN(6) {
		other, c := n.routers[1+rnd.IntN(len(n.routers)-1)], n.cables[rnd.IntN(len(n.cables))]
		d, key := upTo(rnd, 3*time.Second), fmt.Sprint("M0k", i)
		if rnd.IntN(2) == 0 {
			d *= 8 // longer than HelloMaxAge
		}
		until := at.Add(d)
		restart := func() {
			origin.local = map[string]Treatment{key: TreatBalanced}
			origin.restart(100*ms + d/16)
		}
		attach := func() { origin.attach(key, TreatBalanced) }
		pause := func() { other.pause(max(d, other.pausedUntil.Sub(n.now))) }
		stall := func() { c.until = until }
		faults := []func(){restart, restart, attach, attach, pause, stall, stall}
		n.at(at, faults[rnd.IntN(len(faults))])
		if until.After(end) {
			end = until
		}
		at = at.Add(upTo(rnd, 1500*ms))
	}
	return end
}

func upTo(rnd *rand.Rand, d time.Duration) time.Duration { return time.Duration(rnd.Int64N(int64(d))) }

// A router that was cut off has missed the first RAs of a restarted router. It must not use the former process's addresses until the next
// RA, because noticing the restart ends the links that clients have attached meanwhile (IR 2.11).
func TestRestartDuringAPartitionIsNoticedSoon(t *testing.T) {
	for _, old := range []bool{false, true} {
		for step := range 16 {
			n := newNetwork()
			far, hub, origin := n.add("far"), n.add("hub"), n.add("origin")
			origin.old = old
			for _, r := range n.routers {
				r.start(0)
			}
			origin.attach("M0before", TreatBalanced)
			uplink := n.link(far, hub, 1, ms)
			n.link(hub, origin, 1, ms)
			n.run(20 * time.Second)

			n.cut(uplink, 0)
			origin.local = map[string]Treatment{"M0after": TreatBalanced}
			origin.restart(100 * ms)
			n.run(5*time.Second + time.Duration(step)*250*ms)
			n.join(uplink)
			record := far.engine.byID[origin.id]
			if !n.runUntil(n.now.Add(5*time.Second), func() bool { return record.route.Reachable() }) {
				t.Fatalf("1.19 %t, step %d: the restarted router stays unreachable", old, step)
			}
			if !n.runUntil(n.now.Add(tickInterval+100*ms), func() bool { return record.instance == origin.instance }) {
				t.Errorf("1.19 %t, step %d: the restart is not noticed within a tick", old, step)
			}
			n.settled(t, 10*time.Second)
		}
	}
}

// When a large partition heals, the routers of its two halves do not all ask each other (IR 2.11).
func TestLargePartitionHealsWithFewRequests(t *testing.T) {
	const size = 40
	n := newNetwork()
	for i := range size {
		r := n.add(fmt.Sprint("r", i))
		if i >= 2 {
			n.link(r, n.routers[i%2], 1, ms)
		}
	}
	trunk := n.link(n.routers[0], n.routers[1], 1, ms)
	n.run(40 * time.Second)
	n.cut(trunk, 0)
	n.run(5 * time.Second)
	clear(n.sent)
	n.join(trunk)
	n.run(10 * time.Second)
	n.settled(t, 0)
	if got, most := n.sent[OpcodeLSR], 10*size; got > most {
		t.Errorf("LSRs have crossed %d links, want at most %d", got, most)
	}
}

// After its restart, a router without Process is asked for all its addresses a few times, however often they change (IR 2.13).
func TestRestartCostsFewAbsoluteUpdates(t *testing.T) {
	const size = 24
	n := mesh(t, size, func(i int, r *simRouter) { r.old = i == 6 })
	origin := n.routers[6]
	origin.restart(200 * ms)
	for i := range 100 {
		n.after(time.Duration(i)*time.Second, func() { origin.attach(fmt.Sprint("M0reply", i), TreatBalanced) })
	}
	n.run(110 * time.Second)
	n.settled(t, 0)
	answers := 0
	for _, l := range origin.logs {
		if strings.HasPrefix(l.Text, "Sent MAU to requestor") {
			answers++
		}
	}
	if most := 4 * (size - 1); answers == 0 || answers > most {
		t.Errorf("the router sent %d absolute MAUs, want 1 to %d", answers, most)
	}
}
