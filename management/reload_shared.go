package management

import (
	"slices"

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
	s, ok := a.server.(interface{ StoredTextChanged() })
	if c := a.currentConfig; ok && c.SharedConfiguration() != nil && stored.Supersedes(c.SharedTextOf(broker)) {
		s.StoredTextChanged()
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
			continue
		}
		plan := a.planFor(name)
		if text := a.currentConfig.SharedTextOf(name); text != nil {
			if slices.Contains(caughtUp, name) && !plan.NeedsCatchUp(text) {
				a.warnOfLeftovers(name, plan.Leftovers(a.sectionsOf(name)))
			}
			a.storeRecord(name, plan.Record())
		}
		lacked := a.listOf(name).lacksText
		if a.compareTexts(name, plan.StoredText()); lacked != a.listOf(name).lacksText {
			a.describeBroker(name)
		}
	}
}

// compareTexts lists a problem while the shared text in a broker's store supersedes the router's. A broker without
// the sections of its store's text does not state its list of names, because that would lack the templates.
func (a *Agent) compareTexts(broker string, stored *config.SharedText) {
	key, c := findingKey{outdatedText, "broker/" + broker}, a.currentConfig
	if c.SharedConfiguration() == nil {
		stored = nil
	}
	lacksText := stored.Supersedes(c.SharedTextOf(broker))
	a.listOf(broker).lacksText = lacksText
	if c.Shared == nil || !stored.Supersedes(c.Shared) { // a missing text is a problem of its own
		a.findings.resolve(key.identity, key.cause)
		return
	}
	severity, effect := problem.Warning, "keeps the queues, topics and templates of its store's text"
	if lacksText {
		severity, effect = problem.Critical, "can use neither text, and counts as offline"
	}
	p := problem.SharedConfiguration.New(severity, "", "The store of broker %s has serial %d of the shared file, but router %s uses another text with serial %d. The broker %s",
		broker, stored.Serial, a.routerID, c.Shared.Serial, effect).Advising("publish a shared file with a higher serial; if the log says why the router has refused the store's text, correct that and reload it")
	a.findings.add(key, finding{Problem: p, broker: broker})
}
