package history

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A Fault is something that was done to the network.
type Fault struct {
	Kind    string
	Where   string
	Orderly bool // an operator's planned action

	// Effects has all that the fault may do to each path, by docs/reference/details/outage-rules.md. It excuses nothing on other paths.
	Effects map[Path]Effect

	// BusyTrip is the round trip of a quiet client over a link with little bandwidth that others fill, and 0 for any other fault.
	BusyTrip time.Duration
	// Slows has the paths that may use that link at its start, even if it has no effect on them.
	Slows []Path
	// Delay is the latency that it adds to each link of a router.
	Delay time.Duration
	// LosesTail marks a fault that takes a site away before its last changes were replicated.
	LosesTail   bool
	StopsBroker bool
	// ReportedLost is the number of messages that an orderly stop has logged as lost.
	ReportedLost int
	// Behind has the edge routers with an uplink to a router that is silent. They hear nothing until they have changed to another.
	Behind []string

	Start, End Time // End is never while the fault lasts
	Struck     Time // when it had closed its connections; 0 if it is silent, so that links may end at any time
}

// A Path leads from the clients of a router to a broker, a cluster or a [Peer].
type Path struct{ Router, Broker string }

const peerPrefix = "the consumers at "

// Peer returns the name that takes the place of a broker's in a path to a router's consumers of a plain address.
func Peer(router string) string { return peerPrefix + router }

// An Effect is a set of things that a fault may do to a path.
type Effect uint8

// The effects. Each comes with Interrupted.
const (
	Interrupted Effect = 1 << iota // the links to the broker end, and are replaced
	Offline                        // they cannot be replaced until the fault ends
	CutOff                         // the broker may run meanwhile, and give the consumers' messages to others
	RouterLost                     // the clients lose their own router
	MemoryLost                     // the broker ends without a handover of temporary queues and non-durable subscriptions
	Replaced                       // another site takes over
)

// Add adds an effect on a path.
func (f *Fault) Add(p Path, e Effect) {
	if f.Effects == nil {
		f.Effects = map[Path]Effect{}
	}
	f.Effects[p] |= e | Interrupted
}

// A route is the paths from a router to all brokers of a destination.
type route struct {
	router string
	to     *Destination
}

func (s *Send) route() route        { return route{s.Router, s.To} }
func (r *Receipt) route() route     { return route{r.Router, r.From.Of} }
func (x *Transaction) route() route { return route{x.Router, x.With} }

func (r route) includes(p Path) bool {
	if r.to.Brokers == nil {
		return p.Router == r.router && !strings.HasPrefix(p.Broker, peerPrefix)
	}
	return p.Router == r.router && slices.Contains(r.to.Brokers, p.Broker)
}

// slows reports whether the fault is a slow link that may lie on a route. Its effects have the paths that another fault has added.
func (f *Fault) slows(on route) bool {
	return f.BusyTrip > 0 && (slices.ContainsFunc(f.Slows, on.includes) || f.has(Interrupted, on))
}

// has reports whether the fault has one of the effects on a route.
func (f *Fault) has(e Effect, on route) bool {
	for p, effects := range f.Effects {
		if effects&e != 0 && on.includes(p) {
			return true
		}
	}
	return false
}

const never = 1000 * time.Hour

func (f *Fault) String() string {
	return fmt.Sprintf("%s to %s: %s %s", clock(f.Start), clock(f.End), f.Kind, f.Where)
}

// AddFault records the start of a fault.
func (h *History) AddFault(f *Fault) *Fault {
	h.mu.Lock()
	defer h.mu.Unlock()
	f.Start = h.Now()
	f.End = never
	h.faults = append(h.faults, f)
	return f
}

// RemoveFault withdraws a fault that turned out to be impossible.
func (h *History) RemoveFault(f *Fault) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.faults = slices.DeleteFunc(h.faults, func(other *Fault) bool { return other == f })
}

// Faults returns a copy of the list of faults. The faults themselves are shared.
func (h *History) Faults() []*Fault {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.faults)
}

// Recovery is how long after its end a fault may still have effects. It covers a connector's retry, an election and the routing
// protocol.
const Recovery = 20 * time.Second

// faultsBetween returns the faults that may have had effects between two times.
func faultsBetween(all []*Fault, from, to Time) (faults []*Fault) {
	for _, f := range all {
		if f.Start <= to && from <= f.End+Recovery {
			faults = append(faults, f)
		}
	}
	return faults
}
