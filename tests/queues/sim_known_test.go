package queues

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"qdrouter/tests/internal/history"
)

// A knownViolation is a fault of the product that is not fixed yet. A violation that matches none fails the simulation. The list only
// shrinks: a fix removes its row, and a new kind of fault is fixed instead of being listed.
type knownViolation struct {
	kind      history.Kind
	when      func(history.Violation) bool
	frequency frequency
	cause     string
}

// A frequency says whether the fixed seeds find a known violation. They must find the common ones, which shows that the simulation
// works, and that those rows are still needed.
type frequency bool

const common, rare frequency = true, false

// A violation counts for the first row that matches.
var knownViolations = []*knownViolation{
	{history.UnacceptedLost, afterOutage, common, "sends in flight are released or modified"},
	{history.UnmarkedDuplicate, afterOutage, common, "a consumer keeps its prefetch, and its acknowledgements are dropped"},
	{history.NeedlessDuplicate, afterOutage, common, "the same in a planned event"},
	{history.NeedlessRollback, afterOutage, rare, "each message of that prefetch fails a transaction"},
	{history.TwoConsumers, afterOutage, common, "the broker forgets the active consumer, which keeps its prefetch"},
	{history.OutOfOrder, afterOutage, rare, "the old broker link holds messages while the new one consumes"},
	{history.LockedOut, afterOutage, rare, "the old broker link holds the subscription"},
	{history.SubscriberGap, afterOutage, common, "a non-durable subscription ends with its broker link"},
	{history.TemporaryEmptied, afterOutage, common, "a temporary queue ends with its broker link"},
	{history.ReplyBlocked, afterOutage, rare, "its name states a former leader, which is taken to be in an outage"},
}

// afterOutage requires a fault that can end a connection, a route or a broker link. A reload is none.
func afterOutage(v history.Violation) bool {
	return slices.ContainsFunc(v.Faults, func(f *history.Fault) bool { return f.Kind != "reload" })
}

// classify sorts the violations of a run into the instances of known ones, and the rest.
func classify(all []history.Violation) (known map[*knownViolation][]history.Violation, unknown []history.Violation) {
	known = map[*knownViolation][]history.Violation{}
	for _, v := range all {
		i := slices.IndexFunc(knownViolations, func(k *knownViolation) bool { return k.kind == v.Kind && k.when(v) })
		if i < 0 {
			unknown = append(unknown, v)
			continue
		}
		known[knownViolations[i]] = append(known[knownViolations[i]], v)
	}
	return known, unknown
}

// A tally counts the seeds that found each known violation.
type tally struct {
	mu    sync.Mutex
	seeds int
	found map[*knownViolation]int
}

func (t *tally) add(known map[*knownViolation][]history.Violation) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.found == nil {
		t.found = map[*knownViolation]int{}
	}
	t.seeds++
	for k := range known {
		t.found[k]++
	}
}

func (t *tally) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "of %d seeds, these found a known violation:", t.seeds)
	for _, k := range knownViolations {
		fmt.Fprintf(&b, "\n%6d  %s: %s", t.found[k], k.kind, k.cause)
	}
	return b.String()
}
