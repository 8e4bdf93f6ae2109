package soak

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// soakTime returns how long to inject faults, from QDROUTER_SOAK (for example 2m). 0 means the minimum number of faults.
func soakTime(t *testing.T) time.Duration {
	text := os.Getenv("QDROUTER_SOAK")
	if text == "" {
		return 0
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		t.Fatalf("QDROUTER_SOAK: %v", err)
	}
	return d
}

// Routers are killed and restarted, and connections are cut, one at a time under steady traffic. Every message arrives, the
// outcomes add up, only in-doubt messages arrive twice, and traffic resumes in time.
func TestNetworkSoak(t *testing.T) {
	networks := []struct {
		name, topology string
		flows          []string
	}{
		{"chain", "A-B B-C", []string{"A>C", "C>A", "B>C"}},
		{"ring of five", "A-B B-C C-D D-E E-A", []string{"A>C", "D>B", "E>A"}},
	}
	each := min(soakTime(t), time.Minute) / time.Duration(len(networks))
	for _, tt := range networks {
		t.Run(tt.name, func(t *testing.T) {
			s := &soak{t: t, n: testnet.New(t, tt.topology, testnet.Options{Processes: true}), edges: strings.Fields(tt.topology)}
			s.startFlows(tt.flows...)
			s.injectFaults(each, s.faults())
			s.end()
			s.n.WaitHealthy("A")
		})
	}
}

type soak struct {
	t     *testing.T
	n     *testnet.Network
	edges []string
	flows []*testnet.Flow
	end   func()        // waits for the sent messages to arrive, and checks them
	crowd *crowd        // misbehaving clients, or nil
	calm  time.Duration // pause between two faults
}

// startFlows starts a flow of messages for each "A>B", from router A to router B.
func (s *soak) startFlows(flows ...string) {
	ctx, cancel := context.WithCancel(s.t.Context())
	producing, stop := context.WithCancel(ctx)
	var receivers, senders sync.WaitGroup
	s.flows = nil
	for i, text := range flows {
		from, to, _ := strings.Cut(text, ">")
		f := testnet.NewFlow(s.n, from, to, fmt.Sprintf("soak/%d", i))
		s.flows = append(s.flows, f)
		receivers.Go(func() { f.Receive(ctx) })
		senders.Go(func() { f.Send(ctx, producing) })
	}
	s.end = sync.OnceFunc(func() {
		stop()
		finished := make(chan struct{})
		go func() { senders.Wait(); close(finished) }()
		select {
		case <-finished:
		case <-time.After(testnet.Patience):
			s.t.Error("senders still wait for outcomes or for credit")
		}
		if !s.t.Failed() {
			// An accepted message has already been received.
			for _, f := range s.flows {
				f.Check(s.t)
			}
		}
		cancel()
		receivers.Wait()
		<-finished
	})
	s.t.Cleanup(s.end)
	s.waitFlowing("at the start", s.flows, time.Now(), testnet.Patience)
}

// injectFaults injects faults one after another for length, and at least two.
func (s *soak) injectFaults(length time.Duration, faults []fault) {
	seed := uint64(time.Now().UnixNano())
	s.t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	rnd.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	// However short the time, inject one kill and one other fault.
	for i, kill := range []bool{true, false} {
		j := i + slices.IndexFunc(faults[i:], func(f fault) bool { return f.kills() == kill })
		faults[i], faults[j] = faults[j], faults[i]
	}
	end := time.Now().Add(length)
	for i := 0; i < 2 || time.Now().Before(end); i++ {
		s.injectFault(faults[i%len(faults)])
		if s.t.Failed() {
			break
		}
		s.pause(s.calm)
	}
}

// A fault is a killed or paused router, or a connection that is cut once or severed until it is restored.
type fault struct {
	router, edge string
	stopped      time.Duration
	once         bool
}

// kills reports whether the fault kills a router, which loses its state.
func (f fault) kills() bool { return f.router != "" && f.stopped == 0 }

func (f fault) String() string {
	switch {
	case f.stopped > 0:
		return fmt.Sprintf("stopping %s for %v", f.router, f.stopped)
	case f.router != "":
		return "killing " + f.router
	case f.once:
		return "cutting " + f.edge
	}
	return "severing " + f.edge
}

func (s *soak) faults() []fault {
	var list []fault
	for _, id := range s.n.IDs {
		list = append(list, fault{router: id})
	}
	for i, e := range s.edges {
		list = append(list, fault{edge: e, once: i%2 == 0})
		list = append(list, fault{edge: e, once: i%2 == 1})
	}
	return list
}

// down is how long a killed router or a severed connection stays down: long enough to observe rerouting.
const down = testnet.Rerouted + 500*time.Millisecond

// injectFault injects one fault and checks its effects.
func (s *soak) injectFault(f fault) {
	if s.crowd != nil {
		defer s.crowd.beginFault(f)()
	}
	var through, broken []*testnet.Flow
	for _, flow := range s.flows {
		if s.connected(flow.From, flow.To, f) {
			through = append(through, flow)
		} else {
			broken = append(broken, flow)
		}
	}
	start := time.Now()
	repaired := start
	switch {
	case f.stopped > 0:
		s.n.Nodes[f.router].Proc.Pause(s.t)
		s.pause(f.stopped)
		repaired = time.Now()
		s.n.Nodes[f.router].Proc.Resume(s.t)
	case f.router != "":
		s.n.Stop(f.router)
		start = time.Now()
		s.pause(down)
		repaired = time.Now()
		s.n.Start(f.router)
	case f.once:
		s.n.Relays[f.edge].Cut()
	default:
		s.n.Relays[f.edge].Sever()
		start = time.Now()
		s.pause(down)
		repaired = time.Now()
		s.n.Relays[f.edge].Restore()
	}
	s.waitFlowing(fmt.Sprintf("after %v", f), broken, repaired, testnet.Restarted)
	if f.stopped == 0 { // the return to the old paths counts as part of the fault
		s.pause(time.Until(repaired.Add(down)))
	}
	s.waitHealed()
	end := time.Now()
	for _, flow := range through {
		if gap := flow.LongestGap(start, end); gap > testnet.Rerouted {
			s.t.Errorf("after %v no message from %s arrived at %s for %v, although a path existed", f, flow.From, flow.To, gap)
		} else {
			s.t.Logf("%v: %s to %s was silent for %v", f, flow.From, flow.To, gap.Round(time.Millisecond))
		}
	}
}

// waitHealed waits until every router knows every connection. Otherwise the next fault would disconnect more than intended.
func (s *soak) waitHealed() {
	s.t.Helper()
	want := map[string][]string{}
	for _, e := range s.edges {
		a, b, _ := strings.Cut(e, "-")
		want[a], want[b] = append(want[a], b), append(want[b], a)
	}
	for _, id := range s.n.IDs {
		slices.Sort(want[id])
	}
	for _, id := range s.n.IDs {
		var got map[string][]string
		rig.Eventually(s.t, testnet.Patience, func() bool {
			got = map[string][]string{}
			for _, row := range s.n.Query(id, "router.node", "id", "linkState") {
				list, _ := row["linkState"].([]any)
				peers := []string{}
				for _, p := range list {
					peers = append(peers, fmt.Sprint(p))
				}
				slices.Sort(peers)
				got[fmt.Sprint(row["id"])] = peers
			}
			return maps.EqualFunc(got, want, slices.Equal[[]string])
		}, func() string { return fmt.Sprintf("router %s has the link states %v, want %v", id, got, want) })
	}
}

// pause lets traffic flow.
func (s *soak) pause(d time.Duration) {
	select {
	case <-time.After(d):
	case <-s.t.Context().Done():
	}
}

// waitFlowing waits until each flow delivers a message that was sent after start.
func (s *soak) waitFlowing(when string, flows []*testnet.Flow, start time.Time, limit time.Duration) {
	for _, f := range flows {
		for f.FirstAfter(start).IsZero() && time.Since(start) < limit {
			s.pause(20 * time.Millisecond)
		}
		first := f.FirstAfter(start)
		if first.IsZero() {
			s.t.Errorf("%s, no message from %s arrived at %s within %v", when, f.From, f.To, limit)
			continue
		}
		s.t.Logf("%s, %s to %s flows within %v", when, f.From, f.To, first.Sub(start).Round(time.Millisecond))
	}
}

// connected reports whether a path exists during the fault.
func (s *soak) connected(from, to string, f fault) bool {
	if from == f.router || to == f.router {
		return false
	}
	reached := map[string]bool{from: true}
	for range s.edges {
		for _, e := range s.edges {
			a, b, _ := strings.Cut(e, "-")
			if e != f.edge && a != f.router && b != f.router && (reached[a] || reached[b]) {
				reached[a], reached[b] = true, true
			}
		}
	}
	return reached[to]
}
