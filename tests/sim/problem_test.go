package sim

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/internal/problem"
	"qdrouter/tests/internal/history"
)

// TestLastingFaultsAreListed checks that some router names each fault while it lasts, and that all lists are empty in the end (MG 18).
func TestLastingFaultsAreListed(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 6, func(t *testing.T, seed uint64) { simulateSeed(t, seed, "", func(r *run) { r.lasting = true }) })
}

// injectLastingFaults injects each kind of router or link outage once, in turn. A slow link is no problem until it is saturated.
func (r *run) injectLastingFaults() {
	defer r.slow.Store(false)
	for _, kind := range faults {
		victim := r.chooseVictim()
		planned := kind.orderly && victim.Mode == "edge" && !slices.Contains(r.brokers, victim) // it has said that it leaves
		if kind.instant || kind.needs != "" || planned || slices.Contains([]string{"delay", "slow link", "shared link"}, kind.name) {
			continue
		}
		r.wait(calmAfter)
		r.slow.Store(true) // not before the first fault: a sender blocked by a slow consumer would fail the test
		heal := r.inject(kind, victim)
		r.wait(45 * time.Second)
		if !slices.ContainsFunc(r.history.Faults(), func(f *history.Fault) bool { return f.Kind == kind.name && r.isListed(f) }) {
			r.history.Report(history.UnlistedFault, r.history.Now(), "%s at %s", kind.name, victim.ID)
		}
		heal()
	}
}

// isListed reports whether a router that clients can reach names the fault's router, or has lost the connector of its link.
func (r *run) isListed(f *history.Fault) bool {
	id, _, ofLink := strings.Cut(f.Where, ">")
	return slices.ContainsFunc(r.nodes, func(n *node) bool {
		return n.outages.Load()%2 == 0 && slices.ContainsFunc(n.Problems(), func(p problem.Listed) bool {
			if ofLink {
				return p.Kind == problem.ConnectorDown && n.ID == id
			}
			return (p.Kind == problem.RouterLost && p.Subject == id) || (p.Kind == problem.BrokerOffline && strings.HasPrefix(p.Subject, id+":"))
		})
	})
}

// lifetimes has the problems that outlast their cause by a stated time.
var lifetimes = map[problem.Kind]time.Duration{
	problem.Elections: 5 * time.Minute, // QUEUE 13.4
}

// inspectProblems checks that no problem outlasts its lifetime once the faults have ended and the applications have left.
// Only a run of lasting faults waits for lingering problems.
func (r *run) inspectProblems() {
	began := time.Now()
	r.reportStale(func(p problem.Listed) bool { return !lingers(&p) && lifetimes[p.Kind] == 0 })
	for _, kind := range slices.SortedFunc(maps.Keys(lifetimes), func(a, b problem.Kind) int { return cmp.Compare(lifetimes[a], lifetimes[b]) }) {
		isOfKind := func(p problem.Listed) bool { return p.Kind == kind }
		if slices.ContainsFunc(r.nodes, func(n *node) bool { return slices.ContainsFunc(n.Problems(), isOfKind) }) {
			time.Sleep(time.Until(began.Add(lifetimes[kind])))
			r.reportStale(isOfKind)
		}
	}
	if r.lasting {
		time.Sleep(time.Until(began.Add(problem.Window)))
		r.reportStale(func(problem.Listed) bool { return true })
	}
}

// reportStale reports the listed problems that should have ended by now. What a hostile tenant leaves behind is its own problem.
func (r *run) reportStale(isDue func(problem.Listed) bool) {
	for _, n := range r.nodes {
		for _, p := range n.Problems() {
			if isDue(p) && p.Kind != problem.Configuration && !strings.Contains(p.Text, hostileTenant) {
				r.history.Report(history.StaleProblem, r.history.Now(), "router %s lists %s: %s", n.ID, p.Kind, p.Text)
			}
		}
	}
}

// lingers reports whether a problem stays for up to problem.Window: it is an incident, or is judged by a queue's recent traffic.
func lingers(p *problem.Listed) bool {
	return !p.Last.IsZero() || slices.Contains([]problem.Kind{problem.MessagesRefused, problem.MessagesRejected, problem.MessagesExpired,
		problem.MessagesDisplaced, problem.MessageFails, problem.Unmatched, problem.NoConsumer}, p.Kind)
}
