package linkstate

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"qdrouter/internal/testkit/testsize"
)

// A mix gives a router of a network its release, by its position.
type mix func(i int, r *simRouter)

func thisRelease(int, *simRouter) {}

// among119 makes every third router one of 1.19, including the first.
func among119(i int, r *simRouter) { r.old = i%3 == 0 }

var mixes = map[string]mix{"this release": thisRelease, "1.19": among119}

// mesh returns a converged network in which each router has about four connections: a ring with chords.
func mesh(t *testing.T, size int, release mix) *network {
	n := newNetwork()
	for i := range size {
		r := n.add(fmt.Sprintf("r%03d", i))
		r.keep = size < 50
		release(i, r)
		r.start(time.Duration(i*37%1000) * ms)
	}
	for i, r := range n.routers {
		n.link(r, n.routers[(i+1)%size], 1, 5*ms)
		if i > 2 {
			n.link(r, n.routers[i/2], 1, 5*ms)
		}
	}
	n.measure(t, 20*time.Second)
	n.settled(t, 0)
	return n
}

// stormLimit is more RAs than any test here needs. Without a limit, a storm would use all memory.
const stormLimit = 2_000_000

// measure runs the network for d. It returns the number of RAs on all links, and the most times that a router of this release has
// put one RA on one link.
func (n *network) measure(t *testing.T, d time.Duration) (total, most int) {
	t.Helper()
	n.sent = make(map[string]int)
	n.crossings = make(map[crossing]int)
	if n.runUntil(n.now.Add(d), func() bool { return n.sent[OpcodeRA] > stormLimit }) {
		t.Fatalf("a storm of advertisements: %v", n.sent)
	}
	return n.sent[OpcodeRA], slices.Max(append(slices.Collect(maps.Values(n.crossings)), 0))
}

// expectCrossings runs the network for d. No router of this release may put one RA on one link more than limit times.
func (n *network) expectCrossings(t *testing.T, d time.Duration, limit int) (total int) {
	t.Helper()
	total, most := n.measure(t, d)
	if most > limit {
		t.Errorf("an advertisement crossed one link %d times, want at most %d; %d in all", most, limit, total)
	}
	return total
}

// churn attaches a consumer to a new address ten times a second for d, as request/reply clients do.
func (r *simRouter) churn(d time.Duration) {
	for at := time.Duration(0); at < d; at += 100 * ms {
		key := fmt.Sprint("M0", r.net.now.Add(at).Sub(epoch))
		r.net.after(at, func() { r.attach(key, TreatBalanced) })
	}
}

// A pause that is too short to change the topology at most doubles the advertisements (IR 2.8).
func TestPauseAtMostDoublesAdvertisements(t *testing.T) {
	testsize.Long(t)
	const period = 30 * time.Second // includes one periodic RA of every router
	check := func(t *testing.T, size int, release mix, paused []int) *network {
		n := mesh(t, size, release)
		n.routers[0].churn(4 * time.Second)
		usual, _ := n.measure(t, period)
		worst := 0
		for _, i := range paused {
			n.routers[0].churn(4 * time.Second)
			// The pause starts just after a HELLO, so that the next one is within HelloMaxAge.
			n.at(n.routers[i].engine.due.Add(ms), func() { n.routers[i].pause(2500 * ms) })
			total, _ := n.measure(t, period)
			if total > 2*usual {
				t.Errorf("%d advertisements with a pause of router %d, and %d without", total, i, usual)
			}
			worst = max(worst, total)
			n.settled(t, 0)
		}
		t.Logf("%d routers, %d connections: %d advertisements in %v without a pause, at most %d with one", size, len(n.cables), usual, period, worst)
		return n
	}
	for name, release := range mixes {
		t.Run("each of 24 among "+name, func(t *testing.T) {
			t.Parallel()
			var all []int
			for i := 1; i < 24; i++ {
				all = append(all, i)
			}
			check(t, 24, release, all)
		})
	}
	t.Run("some of 200", func(t *testing.T) {
		t.Parallel()
		n := check(t, 200, thisRelease, []int{1, 50, 199})
		n.cut(n.cables[200], 0)
		total := n.expectCrossings(t, period, 1)
		n.settled(t, 0)
		t.Logf("%d advertisements with the loss of a connection", total)
	})
}

// However slow the links are, a router puts an RA on a link once. Where copies with longer traces arrive first, it does so a few
// times.
func TestDelayDoesNotMultiplyAdvertisements(t *testing.T) {
	testsize.Long(t)
	tests := []struct {
		least, step time.Duration // the links have seven different delays
		most        int
	}{{400 * ms, 0, 1}, {2 * time.Second, 0, 1}, {5 * ms, 300 * ms, 6}}
	for name, release := range mixes {
		for _, tt := range tests {
			t.Run(fmt.Sprint(tt.least, " to ", tt.least+6*tt.step, " among ", name), func(t *testing.T) {
				t.Parallel()
				n := mesh(t, 24, release)
				for i, c := range n.cables {
					c.delay = tt.least + time.Duration(i%7)*tt.step
				}
				n.routers[0].churn(4 * time.Second)
				n.routers[1].churn(4 * time.Second)
				n.expectCrossings(t, time.Minute, tt.most)
				n.settled(t, 0)
			})
		}
	}
}

// A pause that ends a router's adjacencies is a change of the topology, after which every router advertises more often. Each of those
// RAs still crosses a link only a few times.
func TestLongPauseDoesNotMultiplyAdvertisements(t *testing.T) {
	for name, release := range mixes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := mesh(t, 24, release)
			n.routers[0].churn(10 * time.Second)
			n.routers[4].pause(12 * time.Second)
			n.expectCrossings(t, 30*time.Second, 3)
			n.settled(t, 0)
		})
	}
}

// Routers that share a CPU work off a burst of address changes that delays messages by more than HelloMaxAge.
func TestOverloadDoesNotSustainItself(t *testing.T) {
	testsize.Long(t)
	for name, release := range mixes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := mesh(t, 24, release)
			n.each = 2 * ms
			for _, r := range n.routers {
				r.churn(2 * time.Second)
			}
			n.measure(t, 5*time.Minute)
			if backlog := n.busy.Sub(n.now); backlog > 2*time.Second {
				t.Errorf("the work backlog is %v, want at most 2s; messages sent: %v", backlog, n.sent)
			}
			n.settled(t, 0)
		})
	}
}

// A paused router relays the last RAs of a process after the others have heard its successor. They detect one restart.
func TestLateAdvertisementsOfAnExitedProcess(t *testing.T) {
	testsize.Long(t)
	steps := map[string]int64{"later instance": 1, "clock set back": -3600}
	for name, release := range mixes {
		for stepName, step := range steps {
			t.Run(stepName+" among "+name, func(t *testing.T) {
				t.Parallel()
				n := mesh(t, 24, release)
				origin := n.routers[6]
				n.routers[4].pause(2900 * ms)
				origin.churn(time.Second)
				n.after(1500*ms, func() { origin.restartAs(origin.instance+step, 200*ms) })
				n.measure(t, 40*time.Second)
				n.settled(t, 0)
				for _, r := range n.routers {
					restarts := 0
					for _, l := range r.logs {
						if l.Level == Critical || l.Text == "Detected Restart of Router Node "+origin.id {
							restarts++
						}
					}
					if r != origin && restarts != 1 {
						t.Errorf("%s reported %d restarts or duplicates, want 1", r.id, restarts)
					}
				}
			})
		}
	}
}

// A router that restarts with the same instance has lower sequence numbers than before. They are not taken for late copies forever.
func TestRestartWithTheSameInstance(t *testing.T) {
	for name, release := range mixes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := mesh(t, 24, release)
			origin := n.routers[6]
			origin.churn(4 * time.Second)
			n.measure(t, 5*time.Second)
			origin.local = map[string]Treatment{"M0new": TreatBalanced}
			origin.restartAs(origin.instance, 200*ms)
			n.measure(t, 15*time.Second)
			n.settled(t, 0)
		})
	}
}

// After a pause, a router may read the HELLOs of an exited neighbour after the RA of its successor.
func TestLateHelloOfAnExitedProcess(t *testing.T) {
	s := withB(t)
	s.step(Received{Link: 2, Message: &RA{ID: "B", Version: 1, Instance: 8, LSSeq: 1}})
	s.step(hello(1, "B", "A"))
	if got := s.e.Nodes()[1].Instance; got != 8 {
		t.Errorf("B has instance %d, want 8", got)
	}
}

// However many routers have one id, none of their RAs is forgotten while its copies are in flight.
func TestManyDuplicatesDoNotMultiplyAdvertisements(t *testing.T) {
	for _, duplicates := range []int{12, maxProcesses + 12} {
		t.Run(fmt.Sprint(duplicates), func(t *testing.T) {
			t.Parallel()
			n := mesh(t, 12, thisRelease)
			for i, c := range n.cables {
				c.delay += time.Duration(i%7) * 30 * ms
			}
			for i := range duplicates {
				r := n.add("duplicate")
				r.instance += int64(i)
				r.start(time.Duration(i) * ms)
				n.link(r, n.routers[i%12], 1, 5*ms)
				r.churn(time.Second)
			}
			n.after(time.Second, func() { n.routers[4].pause(2 * time.Second) })
			n.expectCrossings(t, 5*time.Second, 6)
		})
	}
}

func TestFullProcessTableAdmitsAProcessAfterSilence(t *testing.T) {
	s := newScript(t)
	relays := func(instance int64) bool {
		return slices.Contains(s.step(Received{Link: 1, Message: &RA{ID: "B", Version: 1, Instance: instance}}), "relay")
	}
	for i := range int64(maxProcesses) {
		relays(1 + i)
	}
	if relays(100) {
		t.Error("the RA of a further process was relayed while all others are recent")
	}
	s.wait(61 * time.Second)
	if !relays(100) {
		t.Error("the RA of a further process was dropped after the others had fallen silent")
	}
}

// One RA with lower sequence numbers is enough: the next one may be 30 s away.
func TestRegressionIsCheckedAtTheTick(t *testing.T) {
	s := withB(t)
	s.step(diff("B", 1, []string{"M0q"}, nil))
	s.step(ra("B", 1, 0))
	if got := s.ticks(2); slices.Contains(got, "flush B") {
		t.Errorf("the addresses were dropped before HelloMaxAge: %q", got)
	}
	if got := s.ticks(1); !slices.Contains(got, "flush B") {
		t.Errorf("the addresses were kept after HelloMaxAge: %q", got)
	}
}

// The live process is restored when it has answered two LSRs, although it sends no further RA (IR 2.11).
func TestLateAdvertisementOfAnUnknownProcess(t *testing.T) {
	s := withB(t)
	s.step(Received{Link: 1, Message: &RA{ID: "B", Version: 1, Instance: 6, LSSeq: 1}})
	for _, want := range []int64{6, 7} {
		s.step(lsu("B", 1, "A:3"))
		s.step(lsu("B", 1, "A:3")) // without a further LSR, this proves nothing
		if got := s.e.Nodes()[1].Instance; got != want {
			t.Errorf("B has instance %d, want %d", got, want)
		}
		s.ticks(1)
	}
	if got := s.e.Nodes()[1].LinkState; !slices.Equal(got, []string{"A"}) {
		t.Errorf("B has the peers %v, want A", got)
	}
}

func TestAddressUpdateOfAnotherProcessIsDropped(t *testing.T) {
	s := withB(t)
	s.step(Received{Link: 1, Message: &RA{ID: "B", Version: 1, Instance: 8, LSSeq: 1, Process: 80}})
	from := func(process uint64) Event {
		return Received{Link: 1, Message: &MAU{ID: "B", Version: 1, MobileSeq: 1, Exist: []string{"M0q"}, Process: process}}
	}
	s.want(from(70))
	s.want(from(80), "+M0q at B hint -1")
}

// After a restart, all addresses are requested until an answer confirms them, if the MAUs do not identify their process (IR 2.13).
func TestUnidentifiedAddressUpdateIsConfirmed(t *testing.T) {
	s := withB(t)
	s.step(Received{Link: 1, Message: &RA{ID: "B", Version: 1, Instance: 8, LSSeq: 1, MobileSeq: 1}})
	for i, update := range []Event{diff("B", 1, []string{"M0late"}, nil), absolute("B", 1, "M0q"), absolute("B", 1, "M0q")} {
		s.step(update)
		s.step(Received{Link: 1, Message: &Hello{ID: "B", Version: 1, Instance: 8, Seen: []string{"A"}}})
		got := slices.Contains(s.ticks(3), "MAR(id=A pv=1 area=0 have_seq=0) > amqp:/_topo/0/B/qdrouter.ma")
		if want := i < 2; got != want {
			t.Errorf("after update %d, all addresses were requested: %t, want %t", i, got, want)
		}
	}
}

// This router has not seen the restart, so only the live process's update shows that the stored addresses are an exited one's.
func TestContradictingUpdatePutsAddressesInDoubt(t *testing.T) {
	for name, tc := range map[string]struct {
		update Event
		want   bool
	}{
		"another address is added":    {diff("B", 2, []string{"M0live"}, nil), true},
		"a stored address is deleted": {diff("B", 2, nil, []string{"M0stored"}), true},
		"other addresses":             {absolute("B", 2, "M0live"), true},
		"the same change":             {diff("B", 2, []string{"M0stored"}, []string{"M0gone"}), false},
		"the same addresses":          {absolute("B", 2, "M0stored"), false},
	} {
		s := withB(t)
		s.step(absolute("B", 2, "M0stored"))
		s.step(tc.update)
		s.step(hello(1, "B", "A"))
		if got := slices.Contains(s.ticks(3), "MAR(id=A pv=1 area=0 have_seq=0) > amqp:/_topo/0/B/qdrouter.ma"); got != tc.want {
			t.Errorf("%s: all addresses were requested: %t, want %t", name, got, tc.want)
		}
	}
}

// A router of 1.19 that restarts with the same instance may reach its former sequence number before checkRegression acts.
func TestLowerAdvertisementPutsAddressesInDoubt(t *testing.T) {
	s := withB(t)
	s.step(absolute("B", 2, "M0q"))
	for _, seq := range []int64{2, 1, 2} {
		s.step(hello(1, "B", "A"))
		s.step(ra("B", 1, seq))
		s.ticks(1)
	}
	if got := s.ticks(1); !slices.Contains(got, "MAR(id=A pv=1 area=0 have_seq=0) > amqp:/_topo/0/B/qdrouter.ma") {
		t.Errorf("the addresses were not requested: %q", got)
	}
}

// A router's own pause does not count as time in which its request was unanswered, so it still retries quickly (IR 2.10).
func TestPauseDoesNotEndQuickRetries(t *testing.T) {
	s := withB(t)
	s.step(ra("B", 2, 0))
	s.wait(20 * time.Second)
	for i := range 3 {
		if got := s.ticks(1); !slices.Contains(got, "LSR(id=A pv=1 area=0) > amqp:/_topo/0/B/qdrouter") {
			t.Errorf("tick %d after the pause did not repeat the LSR: %q", i, got)
		}
	}
}
