package management

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"qdrouter/broker"
	"qdrouter/config"
	"qdrouter/internal/problem"
	"qdrouter/management/internal/sections"
)

// This file keeps an outdated shared text from changing a broker's store (CFG 2.8).

// StoredSharedText returns the shared text in the result of Broker.AppliedSections, or nil. It does not parse the text.
func StoredSharedText(record string) *config.SharedText { return sections.StoredText(record) }

// followStoredText has the server apply the shared text in the store of a cluster's follower, if that supersedes
// the text of the broker's sections. All members then have the leader's text.
func (a *Agent) followStoredText(broker string, stored *config.SharedText) {
	if c := a.currentConfig; c.SharedConfiguration() != nil && stored.Supersedes(c.SharedTextOf(broker)) {
		a.server.StoredTextChanged()
	}
}

// isInService reports whether a broker has its queues at this router, and has had the configuration
// applied. A cluster's new leader is not in service before [Agent.BrokerOpened], which applies all of
// the shared text that it then finds.
func (a *Agent) isInService(name string) bool {
	b, l := a.runningBroker(name), a.lists[name]
	return b != nil && l != nil && l.opened == b
}

// catchUpShared handles each store whose shared text supersedes its broker's text in the running configuration, or
// in file. It replaces the differences between the two configurations by those between file and the
// store, and returns the brokers of these stores. It drops the shared changes for a new leader that is
// not in service yet.
func (a *Agent) catchUpShared(file *config.Config, changes []change) (_ []change, brokers []string) {
	if file.SharedConfiguration() == nil {
		return changes, nil
	}
	for _, e := range file.Of("broker") {
		name := e.Str("name")
		isShared := func(e *config.Entity) bool { return e.IsShared() && e.Str("broker") == name }
		if a.runningBroker(name) == nil {
			continue
		}
		if !a.isInService(name) {
			changes = slices.DeleteFunc(changes, func(c change) bool { return isShared(c.section()) })
			continue
		}
		plan := a.planWith(name, file)
		if !plan.NeedsCatchUp(a.currentConfig.SharedTextOf(name)) && !plan.NeedsCatchUp(file.SharedTextOf(name)) {
			continue
		}
		brokers = append(brokers, name)
		changes = slices.DeleteFunc(changes, func(c change) bool {
			return isShared(c.section()) && (c.after != nil || !plan.Removes(c.before))
		})
		for _, e := range sections.Listed(file) {
			if isShared(e) && plan.CatchesUp(e) {
				changes = append(changes, change{a.kindOf(e.Type.Name), sectionKey(e), nil, e})
			}
		}
	}
	return changes, brokers
}

// finishSharedText records a reloaded shared text in each store, also if the text has changed nothing
// there: an earlier text may have. caughtUp has the brokers from catchUpShared.
func (a *Agent) finishSharedText(caughtUp []string) {
	for _, e := range a.brokers() {
		name := e.Str("name")
		if !a.isInService(name) {
			if m := a.server.Cluster(name); m != nil {
				a.compareTexts(name, StoredSharedText(broker.AppliedSectionsIn(m.Definitions())))
			}
			continue
		}
		plan := a.planFor(name)
		if text := a.currentConfig.SharedTextOf(name); text != nil {
			if slices.Contains(caughtUp, name) && !plan.NeedsCatchUp(text) {
				a.warnOfLeftovers(name, a.resumeMoves(name, plan, plan.Leftovers(a.sectionsOf(name))))
			}
			a.storeRecord(name, plan.Record())
		}
		lacked := a.LacksStoredText(name)
		if a.compareTexts(name, plan.StoredText()); lacked != a.LacksStoredText(name) {
			a.updateLists()
			a.markConfigured(name)
		}
	}
}

// LacksStoredText reports whether a broker lacks the sections of the shared text in its store. Such a broker is not
// configured: it reviews no templates, states no list, moves no expired messages and should not be its cluster's
// leader (CFG B42b). LacksStoredText does not block.
func (a *Agent) LacksStoredText(broker string) bool {
	_, lacks := a.withoutText.Load(broker)
	return lacks
}

// setLacksStoredText sets the result of LacksStoredText. A broker stops moving expired messages at once, and resumes at markConfigured.
func (a *Agent) setLacksStoredText(broker string, lacks bool) {
	if lacks == a.LacksStoredText(broker) {
		return
	}
	a.listOf(broker).outdated = true
	if lacks {
		a.withoutText.Store(broker, true)
		a.markConfigured(broker)
	} else {
		a.withoutText.Delete(broker)
	}
}

// suspendBrokersWithoutText marks the running brokers to which file does not give the sections of their stores' texts.
// A reload calls it before it changes any template.
func (a *Agent) suspendBrokersWithoutText(file *config.Config) {
	if file.SharedConfiguration() == nil {
		return
	}
	for _, e := range file.Of("broker") {
		name := e.Str("name")
		if b := a.runningBroker(name); b != nil && StoredSharedText(b.AppliedSections()).Supersedes(file.SharedTextOf(name)) {
			a.setLacksStoredText(name, true)
		}
	}
}

// compareTexts notes whether the running configuration gives a broker the sections of stored, the text in its store.
// It lists a problem while that text supersedes the router's.
func (a *Agent) compareTexts(broker string, stored *config.SharedText) {
	key, c := findingKey{outdatedText, "broker/" + broker}, a.currentConfig
	isInFile := slices.ContainsFunc(c.Of("broker"), func(e *config.Entity) bool { return e.Str("name") == broker })
	if c.SharedConfiguration() == nil || !isInFile { // no shared section applies to a broker that a request has created
		stored = nil
	}
	used, isFollower := c.SharedTextOf(broker), a.isFollower(broker)
	lacks := stored.Supersedes(used)
	a.setLacksStoredText(broker, lacks)
	isUntried := isFollower && lacks && used != nil                   // followStoredText has the server try the text
	if c.Shared == nil || !stored.Supersedes(c.Shared) || isUntried { // a missing text is a problem of its own
		a.findings.resolve(key.identity, key.cause)
		return
	}
	f := finding{broker: broker}
	severity, effect := problem.Critical, "can use neither text, and counts as offline"
	switch {
	case !lacks:
		severity, effect = problem.Warning, "keeps the queues, topics and templates of its store's text"
	case isFollower:
		f.broker = "" // a follower hides the findings that belong to its broker
		severity, effect = problem.Warning, "can use neither text, so this member cannot serve as the cluster's leader"
	case a.server.Cluster(broker) != nil:
		effect = "can use neither text, so the clients of its templates wait until another member takes over as the cluster's leader. If none does, use qdcluster --transfer"
	}
	f.Problem = problem.SharedConfiguration.New(severity, "", "The store of broker %s has serial %d of the shared file, but router %s uses another text with serial %d. The broker %s",
		broker, stored.Serial, a.routerID, c.Shared.Serial, effect).Advising("publish a shared file with a higher serial; if the log says why the router has refused the store's text, correct that and reload it")
	a.findings.add(key, f)
}

// sharedReport returns the server's report, with the first shared section that is not in force as its fault unless it
// has another. failed is the serial of a text that the router has refused, or of which a section needs an operator.
func (a *Agent) sharedReport() (r SharedReport, failed int64) {
	r = a.server.SharedReport()
	if r.LacksCopy && r.Refused == 0 { // only an operator can cure that, so a gate must not wait
		return r, r.Serial
	}
	r.Fault = cmp.Or(r.Fault, a.describeIdleBroker())
	var first *finding
	a.visitFindings(sharedStallLimit, func(f *finding) {
		if f.ofShared && (first == nil || cmp.Or(compareBools(f.waits, first.waits), cmp.Compare(f.Subject, first.Subject)) < 0) {
			first = f
		}
	})
	if first == nil || r.Refused > 0 {
		return r, r.Refused
	}
	if first.waits {
		r.Fault = cmp.Or(r.Fault, first.Text)
		return r, 0
	}
	r.Fault = first.Text
	return r, r.Serial
}

// describeIdleBroker names a broker that cannot take the sections of the shared text now, or returns "". A cluster's
// leader reports for its followers.
func (a *Agent) describeIdleBroker() string {
	for _, e := range a.brokers() {
		name := e.Str("name")
		switch m := a.server.Cluster(name); {
		case a.currentConfig.SharedTextOf(name) == nil, a.isInService(name):
		case m == nil:
			return fmt.Sprintf("Broker %s is not in service, so it cannot apply the shared file", name)
		default:
			if s := m.Status(); s.Leader == "" || s.Leader == s.Member {
				return fmt.Sprintf("The cluster of broker %s has no leader in service, so it cannot apply the shared file", name)
			}
		}
	}
	return ""
}

// sharedStallLimit is the time without progress after which a report of the shared text does not wait for a broker.
const sharedStallLimit = 5 * time.Second

// compareBools orders false before true.
func compareBools(x, y bool) int {
	switch {
	case x == y:
		return 0
	case y:
		return -1
	}
	return 1
}
