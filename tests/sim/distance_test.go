package sim

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// A link that is slow or long is healthy: by itself, it excuses no failure, and only the wait that a fair share takes. Beside another fault
// it may delay the recovery beyond a consumer's grace, and then counts as a damage. So it does between the members of a cluster.

// bytesAhead is what a quiet client's frame may find ahead of it on a connection: the socket's buffer, a batch and a frame.
const bytesAhead = 36 << 10

// narrow leaves one of a router's links 128 to 1,000 kbit/s and a round trip of up to 600 ms more. The bulk senders then try to fill it.
// fullDirections is the number of its directions that they and other senders can fill at once. A round trip waits in each of those.
func (r *run) narrow(n *node, f *history.Fault, fullDirections int) (link [2]*node, bytesPerSecond int, end func()) {
	for r.history.Now() < history.Time(r.paddedAt.Load())+2*time.Second { // its sender would be no quiet client
		time.Sleep(time.Second)
	}
	link = r.linkOf(n, f)
	kbits, trip := Pick(r.random, 128, 256, 1000), Pick(r.random, 0, 80*time.Millisecond, 600*time.Millisecond)
	bytesPerSecond = kbits * 1000 / 8
	paths := simnet.Between(link[0].ID, link[1].ID)
	endLimit, endDelay := r.Network.Limit(paths, bytesPerSecond), r.Network.Delay(paths, trip/2)
	f.Where += fmt.Sprintf(" to %d kbit/s and %v", kbits, trip)
	f.BusyTrip = trip + time.Duration(fullDirections)*bytesAhead*time.Second/time.Duration(bytesPerSecond)

	d := damage{fault: f, link: link}
	f.Slows = r.pathsThrough(d)
	isRecent := func(other *history.Fault) bool { return other != f && other.End+history.Recovery >= f.Start }
	if slices.ContainsFunc(r.history.Faults(), isRecent) || (r.hosting.isClustered() && r.hitsMember(d)) {
		r.addDamage(d)
	} else {
		r.harmless = &d
	}
	r.congested.Add(1)
	return link, bytesPerSecond, func() {
		r.congested.Add(-1)
		endLimit()
		endDelay()
	}
}

func slowLink(r *run, n *node, f *history.Fault) func() {
	_, _, end := r.narrow(n, f, min(len(r.brokers), 2)) // bulk crosses the link towards each broker, and between replicas
	return end
}

// shareLink adds two floods to a slow link, and checks that they get equal shares, and no less than the bulk senders and the rest leave.
func shareLink(r *run, n *node, f *history.Fault) func() {
	link, rate, end := r.narrow(n, f, 2) // the floods may run against the bulk
	r.compareFloods(link, rate, f)
	return end
}

// floodSizes are the sizes of the two floods' messages.
var floodSizes = [2]int{2000, 6000}

// windowRate returns the bytes a second that a configured linkCapacity and maxSessionFrames are sure to let a flood send over a slow link:
// one window in the longest round trip of its three connections. The default windows set no such limit (RT E9, E46a).
func (r *run) windowRate(size int, f *history.Fault) int {
	trip := (f.BusyTrip + 2*3*r.latency).Seconds()
	rate := math.MaxInt
	if r.linkCapacity > 0 {
		rate = int(float64(r.linkCapacity*size) / trip)
	}
	if frames := r.history.SessionFrames; frames > 0 { // the floods share a session, and a frame holds at least the smaller message
		rate = min(rate, int(float64(frames*floodSizes[0]/len(floodSizes))/trip))
	}
	return rate
}

// compareFloods floods a link from one end, and reports unequal shares of its rate. It judges nothing at an uplink that stands by,
// which the floods do not cross.
func (r *run) compareFloods(link [2]*node, rate int, f *history.Fault) {
	const period = 30 * time.Second
	isCrossed := r.isInUse(link)
	from := r.random.IntN(2)
	var floods sync.WaitGroup
	var got [2]int
	for i, size := range floodSizes {
		a := &app{run: r, name: fmt.Sprint("flood", i, "-", f.Start.Milliseconds()), random: rand.New(rand.NewPCG(r.random.Uint64(), 0)), retry: time.Second}
		floods.Go(func() {
			a.tryAtPort(link[from], link[from].Clients, func(s *Session) {
				in := DialAs(a, link[1-from].Clients, a.name+"-sink").Session().Receiver(a.name)
				got[i] = flood(s.Sender(Named, a.name), in, size, rate, period)
			})
		})
	}
	r.wait(period)
	floods.Wait()
	share := max(rate/(len(r.nodes)+len(got)), got[0], got[1])
	isStarved := func(i int) bool { return got[i] < min(share, r.windowRate(floodSizes[i], f))/2 }
	if isCrossed && r.harmless != nil && (isStarved(0) || isStarved(1)) {
		r.history.Report(history.Starved, f.Start, "two floods from %s have %v of %d bytes a second", link[from].ID, got, rate)
	}
}

// flood offers a rate of bytes for a period, and returns the rate that has arrived.
func flood(out *Sender, in *Receiver, size, rate int, period time.Duration) int {
	in.AcceptAll()
	in.Grant(1 << 30)
	out.Within(period, func() bool { return out.Credit() > 0 })
	m := Text(LargeBody(size))
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(time.Duration(size) * time.Second / time.Duration(rate)) {
		if Locked(out.Conn, out.Credit) > 0 {
			out.Send(m)
		}
	}
	return len(in.Unread()) * size / int(period.Seconds())
}

// isInUse reports whether a link carries the messages between its two ends. An edge router uses only one of its uplinks.
func (r *run) isInUse(link [2]*node) bool {
	return !link[0].isEdge() || slices.ContainsFunc(link[0].Query(r, "connection", "role", "container", "active"), func(c Attributes) bool {
		return c["role"] == "edge" && c["container"] == link[1].ID && c["active"] == true
	})
}

// The floods take the active uplink A, where they get a tenth of the expected rate. That is no violation if they are to test the uplink C,
// or if a window of one message lets them send no more.
func TestOnlyFloodsThatCanFillALinkAreCompared(t *testing.T) {
	t.Parallel()
	const rate, latency, busyTrip = 12_000, 100 * time.Millisecond, 10 * time.Second
	for name, tt := range map[string]struct {
		uplink       int // the index of its interior router
		linkCapacity int
		violations   int
	}{
		"active uplink":  {0, 0, 1},
		"standby uplink": {2, 0, 0},
		"large window":   {0, 250, 1},
		"small window":   {0, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			Simulate(t, latency, func(s *Simulation) {
				r := &run{Simulation: s, latency: latency, random: rand.New(rand.NewPCG(1, 1)), history: history.New()}
				a, b, c, edge := r.add(Interior(r, "A")), r.add(Interior(r, "B")), r.add(Interior(r, "C")), r.add(Edge(r, "edge"))
				for _, link := range [][2]*node{{b, a}, {c, b}, {edge, a}, {edge, c}} {
					r.connect(link[0], link[1])
				}
				for _, n := range []*node{a, edge, b, c} {
					n.start()
					time.Sleep(10 * time.Second)
				}
				r.Network.Limit(simnet.Between(edge.ID, a.ID), rate/10)
				r.harmless, r.linkCapacity = &damage{}, tt.linkCapacity
				r.compareFloods([2]*node{edge, r.nodes[tt.uplink]}, rate, &history.Fault{BusyTrip: busyTrip})
				if got := r.history.Check(); len(got) != tt.violations {
					s.Errorf("got the violations %v, want %d", got, tt.violations)
				}
			})
		})
	}
}
