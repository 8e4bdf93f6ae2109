package report

import (
	"cmp"
	"slices"

	"qdrouter/internal/problem"
)

// The passes of a diagnosis only add reasons. This file has the one step that removes and orders them.

// A hidingRule says that a reason is omitted beside another, which explains it or says the same more exactly.
type hidingRule struct {
	cause, symptom  func(reason) bool
	sameClient      bool // both must name one connection
	needsAllRouters bool // the symptom may have another cause at a router that did not answer
}

func withCode(codes ...reasonCode) func(reason) bool {
	return func(r reason) bool { return slices.Contains(codes, r.code) }
}

func ofKind(kind problem.Kind) func(reason) bool {
	return func(r reason) bool { return r.kind == kind }
}

// isStall reports whether a router, and not a broker, says that a link's messages are unsettled or lack credit.
func isStall(r reason) bool { return r.kind == "" && withCode(codeUnsettled, codeNoCredit)(r) }

var hidingRules = []hidingRule{
	// A broker that takes no messages stalls the links towards it.
	{cause: withCode(codeQueueFull, codeDiskFull, codeDiskFailed, codeOtherSite, codeNotStored),
		symptom: func(r reason) bool { return isStall(r) && (r.connection == "" || r.keepOpen) }},
	// A saturated connection delays everything behind it. What a consumer's own router says about it stands.
	{cause: withCode(codeSaturated), symptom: func(r reason) bool {
		isDelay := withCode(codeUnsettled, codeNoCredit, codeNotReading)(r) || (r.code == codeUnmatched && r.kind != "")
		return isDelay && (r.connection == "" || r.relay)
	}},
	// Messages queue up on the whole path to a slow consumer, and a link on that path may settle nothing for more than 30 s.
	{cause: func(r reason) bool { return r.isSlow && r.connection != "" && !r.relay },
		symptom: func(r reason) bool { return isStall(r) && (r.connection == "" || r.relay) }, needsAllRouters: true},
	// A broker's finding replaces the vaguer reason that a router gives for the same.
	{cause: ofKind(problem.NoConsumer), symptom: func(r reason) bool { return r.kind == "" && r.reporter != nil && r.awaitsConsumer() }},
	{cause: ofKind(problem.ConsumerBlocks), symptom: isStall, sameClient: true},
	// Only its router knows that a consumer does not read. The broker sees unsettled messages.
	{cause: withCode(codeNotReading), symptom: func(r reason) bool { return r.kind == problem.ConsumerIdle && r.code == codeUnsettled }, sameClient: true},
	// A cluster without a reachable leader is not gone, so nothing may suggest forgetting it.
	{cause: withCode(codeNoLeader, codeNotConnected), symptom: func(r reason) bool { return r.awaited != "" }},
}

// withoutSymptoms returns the reasons that no rule hides. isPartial says that some router did not answer.
func withoutSymptoms(all []reason, isPartial bool) []reason {
	kept := slices.Clone(all)
	for _, rule := range hidingRules {
		if rule.needsAllRouters && isPartial {
			continue
		}
		client := func(r reason) (key [2]string) {
			if rule.sameClient {
				key = [2]string{r.router, r.connection}
			}
			return key
		}
		explained := map[[2]string]bool{}
		for _, r := range all {
			if rule.cause(r) {
				explained[client(r)] = true
			}
		}
		kept = slices.DeleteFunc(kept, func(r reason) bool { return explained[client(r)] && rule.symptom(r) })
	}
	return kept
}

// conclude ends a diagnosis. It leaves the reasons with the root cause first, and without symptoms and duplicates.
func (d *diagnosis) conclude() {
	ranked := withoutSymptoms(d.reasons, len(d.net.missing) > 0)
	slices.SortStableFunc(ranked, func(a, b reason) int {
		return cmp.Or(cmp.Compare(a.rank(), b.rank()), cmp.Compare(a.severity, b.severity))
	})
	d.reasons = nil
	seen := map[string]bool{}
	for _, r := range ranked {
		key := string(r.code) + " " + r.router + " " + r.connection
		if r.awaited != "" {
			key = "awaited " + r.awaited // each router has its own text
		} else if r.connection == "" {
			key = r.text
		}
		if !seen[key] {
			seen[key] = true
			d.add(d.net.sparingRunningCluster(r))
		}
	}
}
