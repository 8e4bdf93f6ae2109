package management

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/queuelink"
	"qdrouter/management/internal/sections"
)

// A configuration file cannot consent to the loss of messages, so a change that would drop messages waits. A
// subscription also waits while its topic's primary broker lacks it. The code here completes each waiting
// change once its cause has ended (MG 9.3).

// waitingChanges are the changes of the running configuration that cannot be applied yet, indexed by the keys
// of their sections. Each reload evaluates them again.
type waitingChanges struct {
	removals map[string]*removal
	settings map[string]withheldSection
	// subscriptions has the subscriptions that their topic's primary broker lacks.
	subscriptions map[string]*config.Entity
	// watched is true while the goroutine of watchWaiting runs.
	watched bool
}

// A withheldSection is a section with a setting that is not applied, because the setting would drop messages.
type withheldSection struct {
	section *config.Entity
	stored  *queue.Definition // stored is the definition that was applied in place of the section.
}

// retryInterval is the shortest time between two attempts to complete the waiting changes.
const retryInterval = time.Second

// applyWithoutLoss calls apply with the section e. If the broker refuses settings that would drop messages of
// q, applyWithoutLoss applies the remaining settings, and notApplied describes the refusal.
func (a *Agent) applyWithoutLoss(e *config.Entity, q *queueRow, apply func(*config.Entity) error) (notApplied string, err error) {
	var withheld []string
	for safe := e; ; {
		err = apply(safe)
		loss, isLoss := errors.AsType[*broker.LossError](err)
		if !isLoss || slices.Contains(withheld, loss.Settings[0]) {
			return notApplied, err
		}
		for _, name := range loss.Settings {
			safe = sections.WithAttribute(safe, name, sectionHost{a}.Value(&q.Definition, name))
		}
		withheld = append(withheld, loss.Settings...)
		notApplied = a.describeWithheld(e, loss, withheld)
	}
}

// describeWithheld says why attributes of a section are not applied, and how to apply them at once.
func (a *Agent) describeWithheld(e *config.Entity, loss error, attributes []string) string {
	command := a.suggest("update", e.Type.Name, sectionKey(e))
	if d, err := a.definitionOf(e); err == nil {
		for _, name := range slices.Compact(slices.Sorted(slices.Values(attributes))) {
			if value := (sectionHost{a}).Value(d, name); value != nil { // a name without a value removes the attribute
				name = fmt.Sprint(name, "=", value)
			}
			command = command.Words(name)
		}
	}
	return fmt.Sprintf("%s %s%s keeps its former value while %s. To accept that loss, run %s",
		e.Type.Name, sectionKey(e), placeOf(e), oneLine(loss), command.Words("ifEmpty=no"))
}

// awaitLossless registers a section that applyWithoutLoss has applied in part, so that retryWaiting applies
// the rest later.
func (a *Agent) awaitLossless(e *config.Entity) {
	if q := a.storedAs(e); q != nil {
		a.entities.waiting.settings[sectionKey(e)] = withheldSection{e, &q.Definition}
		a.watchWaiting()
	}
}

// awaitPrimary registers a subscription that its topic's primary broker lacks, so that retryWaiting creates
// it later. It returns the reason for the wait. A subscription that existed only at this broker would get no
// messages, or would block the publishers (QUEUE 7.13).
func (a *Agent) awaitPrimary(e *config.Entity, primary queuelink.Host) error {
	a.entities.waiting.subscriptions[sectionKey(e)] = e
	a.watchWaiting()
	return fmt.Errorf("the publishes of the topic '%s' go to %v, so the subscription is created when that broker has it too, or no longer has the topic", e.Str("topic"), primary)
}

// watchWaiting starts a goroutine that calls retryWaiting until no change waits, unless that goroutine is
// already running. The goroutine polls, because a change may wait for messages, for consumers or for another
// router.
func (a *Agent) watchWaiting() {
	w := &a.entities.waiting
	if w.watched {
		return
	}
	w.watched = true
	a.goroutines.Go(func() {
		for pause, watched := retryInterval, true; watched; {
			select {
			case <-a.stop:
				return
			case <-time.After(pause):
			}
			a.lock()
			start := time.Now()
			if !a.reloading {
				a.mu.unwatch()
				a.retryWaiting()
			}
			pause = max(retryInterval, 20*time.Since(start)) // thousands of changes must not keep the agent busy
			watched = len(w.removals)+len(w.settings)+len(w.subscriptions) > 0
			w.watched = watched
			a.unlock()
		}
	})
}

// retryWaiting completes the waiting changes that are no longer blocked.
func (a *Agent) retryWaiting() {
	w, plans := &a.entities.waiting, a.newReloadPlans(a.currentConfig)
	var r Reload
	var done []change
	noteApplied := func(key string, before, e *config.Entity) {
		a.findings.resolve(key, sectionNotApplied)
		delete(a.entities.unapplied, a.idOf(e))
		done = append(done, change{a.kindOf(e.Type.Name), key, before, e})
		r.addDone(done[len(done)-1])
	}
	for _, key := range slices.Sorted(maps.Keys(w.settings)) {
		if e := w.settings[key].section; a.retrySetting(w.settings[key]) {
			noteApplied(key, e, e)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(w.subscriptions)) {
		if e := w.subscriptions[key]; a.retrySubscription(e) {
			noteApplied(key, nil, e)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(w.removals)) {
		rm := w.removals[key]
		if !a.findings.has(findingKey{sectionNotRemoved, key}) || !a.isInService(rm.before.Str("broker")) { // a request or another leader has taken over
			delete(w.removals, key)
		} else if v := a.judge(rm, forecast{}); v.keptFor != nil {
			a.listKept(rm, v)
		} else {
			delete(w.removals, key)
			if a.remove(&r, rm) {
				done = append(done, rm.parts()...)
			}
		}
	}
	if len(done) > 0 {
		a.recordChanges(plans, done, nil, nil)
		a.updateLists()
	}
	a.retryBrokerRemovals(&r)
	for _, text := range slices.Concat(r.Done, r.Pending) {
		a.infof("A change of the configuration has stopped waiting: %s", text)
	}
}

// retrySetting applies a withheld section if that no longer drops messages, and reports whether the section
// is in force. If a request has changed the queue in the meantime, the retries end, because the request is
// the operator's later decision.
func (a *Agent) retrySetting(s withheldSection) (applied bool) {
	e, key := s.section, sectionKey(s.section)
	q := a.storedAs(e)
	if q == nil || !a.isInService(q.broker) {
		delete(a.entities.waiting.settings, key)
		return false
	}
	isUnchanged := sections.Difference(sectionHost{a}, s.stored, &q.Definition) == ""
	if d, err := a.definitionOf(e); isUnchanged && err == nil && a.server.Broker(q.broker).CheckUpdate(d) != nil {
		return false
	}
	delete(a.entities.waiting.settings, key)
	if isUnchanged && len(a.applySections([]*config.Entity{e}, sectionSteps{e: {Section: e, Applies: true}})) > 0 {
		return false
	}
	q = a.storedAs(e)
	return q != nil && a.matchesSection(&q.Definition, e)
}

// retrySubscription creates a subscription unless its topic's primary still lacks it, and reports
// whether the section is in force. A request that has created the subscription ends the retries.
func (a *Agent) retrySubscription(e *config.Entity) (applied bool) {
	isInService := a.isInService(e.Str("broker"))
	if isInService && a.core.PrimaryWithout(e.Str("broker"), e.Str("name")) != "" {
		return false
	}
	delete(a.entities.waiting.subscriptions, sectionKey(e))
	if !isInService {
		return false
	}
	if q := a.storedAs(e); q != nil {
		return a.matchesSection(&q.Definition, e)
	}
	return len(a.applySections([]*config.Entity{e}, sectionSteps{e: {Section: e, Applies: true}})) == 0
}

// retryBrokerRemovals removes the brokers that have left the file, and were kept only for their queues.
func (a *Agent) retryBrokerRemovals(r *Reload) {
	for _, c := range slices.Clone(a.entities.unremoved) {
		if c.kind.Name == "broker" && a.keptSection(c.before.Str("name")) == nil {
			a.forgetRemoval(c.key)
			a.removeBrokers(r, []change{c})
		}
	}
}
