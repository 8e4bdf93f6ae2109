package management

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"qdrouter/broker"
	"qdrouter/config"
	"qdrouter/management/internal/sections"
)

// withNeededBrokers adds the brokers of the file that a request has deleted, if changed sections need them again.
func (a *Agent) withNeededBrokers(file *config.Config, brokers, others []change) []change {
	for _, e := range file.Of("broker") {
		key := sectionKey(e)
		needs := func(c change) bool {
			return c.after != nil && c.after.HasBroker() && c.after.Str("broker") == e.Str("name")
		}
		if a.entity(key) == nil && !slices.ContainsFunc(brokers, func(c change) bool { return c.key == key }) && slices.ContainsFunc(others, needs) {
			brokers = append(brokers, change{a.kindOf("broker"), key, nil, e})
		}
	}
	return brokers
}

// checkQueueChanges returns an error for each change to a queue, source or bridge that its running broker would refuse.
func (a *Agent) checkQueueChanges(changes []change) error {
	var errs []error
	brokers := map[string]map[string]*sections.Queue{}
	for _, c := range changes {
		owner, name := c.section().Str("broker"), c.section().Str("name")
		b := a.server.Broker(owner)
		if b == nil {
			continue
		}
		if c.after == nil && a.entities.unapplied[sectionID{c.kind, c.key}] && b.Info().Store.Failed != nil {
			continue // no edit of the file cancels a retried removal, so it must not block the other changes
		}
		if brokers[owner] == nil {
			brokers[owner] = storedQueues(b)
			if err := b.Info().Store.Failed; err != nil {
				errs = append(errs, fmt.Errorf("%s %s: the store of broker '%s' has failed: %w", c.kind.Name, c.key, owner, err))
			}
		}
		switch q := brokers[owner][name]; {
		case q == nil:
		case c.after == nil && sections.TypeOf(q.Definition) != c.kind.Name: // the section was skipped
		case c.after == nil && c.kind.Name == "queue" && b.CheckRetirement(broker.Retirement{Name: name}) != nil: // it keeps its name
		case c.after == nil:
			delete(brokers[owner], name)
		case sections.TypeOf(q.Definition) != c.kind.Name:
			errs = append(errs, sectionError{c.after, fmt.Sprintf("%s %s: a %s has that name; delete it first", c.kind.Name, c.key, sections.TypeOf(q.Definition))})
		}
	}
	return errors.Join(errs...)
}

// openBrokers opens the brokers that a file adds, all or none.
func (a *Agent) openBrokers(file *config.Config, changes []change) (opened []*entity, err error) {
	for _, c := range changes {
		if c.after == nil || a.entity(c.key) != nil {
			continue
		}
		e, err := a.openBroker(file, c)
		if err != nil {
			a.closeBrokers(opened)
			return nil, fmt.Errorf("%s: %s%s", c.key, oneLine(err), placeOf(c.after))
		}
		opened = append(opened, e)
	}
	return opened, nil
}

// checkNewBroker refuses a broker that the file adds if it has a brokerCluster, or if its dataDir is in use.
func (a *Agent) checkNewBroker(file *config.Config, added *config.Entity) error {
	if slices.ContainsFunc(file.Of("brokerCluster"), func(e *config.Entity) bool { return e.Str("broker") == added.Str("name") }) {
		return errors.New("a new broker with a brokerCluster needs a restart")
	}
	dir := added.Str("dataDir")
	for _, running := range a.brokers() {
		if dir != "" && running.Has("dataDir") && filepath.Clean(running.Str("dataDir")) == filepath.Clean(dir) {
			return fmt.Errorf("the running broker '%s' uses the dataDir %s; to rename that broker, restart the router", running.Str("name"), dir)
		}
	}
	return nil
}

// openBroker opens one broker that the file adds, and returns its entity without adding that to the agent.
func (a *Agent) openBroker(file *config.Config, c change) (*entity, error) {
	if err := a.checkNewBroker(file, c.after); err != nil {
		return nil, err
	}
	e, err := a.newEntity(c.kind, c.after)
	if err != nil {
		return nil, err
	}
	a.mu.unwatch()
	if err := a.server.CreateBroker(c.after); err != nil {
		return nil, fmt.Errorf("dataDir: %w", err)
	}
	a.noteStore(e)
	a.setLimits(e.config)
	return e, nil
}

// closeBrokers undoes openBrokers.
func (a *Agent) closeBrokers(opened []*entity) {
	for _, e := range opened {
		if err := a.server.DeleteBroker(e.config.Str("name")); err != nil {
			a.errorf("Closing %s: %s", e.identity, oneLine(err))
		}
	}
}

// reloadBrokers puts the newly opened brokers into service and applies new settings to the running ones. A new dataDir or sync is
// not applied, and is listed in r.Left.
func (a *Agent) reloadBrokers(r *Reload, changes []change, opened []*entity) {
	for _, c := range changes {
		e := a.entity(c.key)
		if c.after == nil {
			continue
		}
		if e == nil {
			r.addDone(c)
			continue
		}
		delete(a.drainingBrokers, c.after.Str("name"))
		changed, kept := withRunningStore(c.after, e.config)
		for _, name := range kept {
			r.Left = append(r.Left, c.key+" "+name)
			a.retryLater(c)
		}
		if !sameSettings(e.config, changed) {
			r.addDone(c)
		}
		a.entities.replaceConfig(e, changed)
		a.listOf(changed.Str("name")).outdated = true
		if err := a.configureBroker(changed); err != nil {
			a.reportFailure(r, c, err)
		}
	}
	for _, e := range opened {
		a.addEntity(e)
		a.restoreWaypoints(e.config.Str("name"), nil)
	}
}

// storeAttributes are the settings of a broker that only a restart applies.
var storeAttributes = []string{"dataDir", "sync"}

// withRunningStore returns a copy of a broker's section with the running values of the settings that
// need a restart, and the names of those that differ.
func withRunningStore(section, running *config.Entity) (_ *config.Entity, kept []string) {
	for _, name := range storeAttributes {
		if running.Attrs[name] != section.Attrs[name] {
			kept = append(kept, name)
		}
		section = sections.WithAttribute(section, name, running.Attrs[name])
	}
	return withDefaultStore(section, running.DefaultStore), kept
}

// removeBrokers closes the brokers that a file no longer has, as soon as their queues have drained. A broker stays if the
// reload has kept one of its queues, topics or subscriptions.
func (a *Agent) removeBrokers(r *Reload, changes []change) {
	for _, c := range changes {
		e := a.entity(c.key)
		if c.after != nil || e == nil || a.needsDefaultStore(e) {
			continue
		}
		name := c.before.Str("name")
		kept := a.keptSection(name)
		pending, err := a.judgeBrokerRemoval(e, kept, false)
		if pending == "" && err == nil {
			err = a.removeEntity(e)
		}
		switch {
		case err != nil:
			a.reportFailure(r, c, err)
		case pending == "":
			r.addDone(c)
		case kept != nil:
			r.Pending = append(r.Pending, pending)
			a.listUnapplied(c, pending)
		default:
			r.Pending = append(r.Pending, pending)
			a.drainingBrokers[name] = true
		}
	}
}

// judgeBrokerRemoval decides the removal of the broker e, for a reload and for its dry run. It returns why the removal
// must wait or why it is refused, or neither if the broker can be closed now. kept is a section that the broker keeps,
// or nil. A dry run sets wouldDrain if the reload would start to drain one of the broker's queues.
func (a *Agent) judgeBrokerRemoval(e *entity, kept *config.Entity, wouldDrain bool) (pending string, err error) {
	if kept != nil {
		return fmt.Sprintf("%s: it is kept until its %s '%s' is deleted", e.identity, kept.Type.Name, kept.Str("name")), nil
	}
	if err := a.checkBrokerRemoval(e); err != nil {
		return "", err
	}
	if wouldDrain || a.hasDrainingQueues(e.config.Str("name")) {
		return e.identity + " is closed when its queues have drained", nil
	}
	return "", nil
}

// keptSection returns a queue, topic or subscription section of a broker that the current reload has failed to remove, or nil.
func (a *Agent) keptSection(broker string) *config.Entity {
	for _, c := range a.entities.unremoved {
		if sections.IsListed(c.kind.Name) && c.before.Str("broker") == broker {
			return c.before
		}
	}
	return nil
}

// queueChanges are the changes of a reload to the queues, sources and bridges of this router's brokers.
type queueChanges struct {
	of       map[*config.Entity]change // by section
	edited   []*config.Entity
	order    []sections.Removal
	removals map[*config.Entity]*removal
}

// sortQueueChanges prepares changes for a reload or its dry run, and lists in r those that a cluster's leader must apply.
func (a *Agent) sortQueueChanges(r *Reload, file *config.Config, changes []change) queueChanges {
	q := queueChanges{of: map[*config.Entity]change{}}
	var removed []*config.Entity
	var local []change
	for _, c := range changes {
		b := a.server.Broker(c.section().Str("broker"))
		if b == nil { // a request has deleted the broker, and the file now drops the section
			continue
		}
		if b.Where() != nil {
			r.Pending = append(r.Pending, c.describeAtFollower())
		}
		q.of[c.section()] = c
		if c.after != nil {
			q.edited = append(q.edited, c.after)
		} else if b.Where() == nil {
			removed, local = append(removed, c.before), append(local, c)
		}
	}
	q.order, q.removals = sections.PlanRemovals(sectionHost{a}, a.currentConfig, removed, q.edited), a.groupRemovals(file, local)
	return q
}

// eachRemoval calls f for the removals that precede the edits, or for the postponed ones. refusal is why the section, or a
// subscription that would go with it, is still needed as a dead-letter or expiry address.
func (q *queueChanges) eachRemoval(postponed bool, f func(rm *removal, refusal error)) {
	refusals := map[*config.Entity]error{}
	for _, planned := range q.order {
		refusals[planned.Section] = planned.Refusal
	}
	for _, planned := range q.order {
		if rm := q.removals[planned.Section]; rm != nil && planned.Postponed == postponed {
			refusal := planned.Refusal
			for _, c := range rm.subscriptions {
				refusal = cmp.Or(refusal, refusals[c.before])
			}
			f(rm, refusal)
		}
	}
}

// reloadQueues applies the changes to queues, sources and bridges. Removals come first, except those of subscriptions and of
// the targets that edits replace.
func (a *Agent) reloadQueues(r *Reload, file *config.Config, changes []change) {
	var failed, partial []*config.Entity
	var done []change
	q := a.sortQueueChanges(r, file, changes)
	remove := func(rm *removal, refusal error) {
		switch isListed := sections.IsListed(rm.kind.Name); {
		case refusal != nil:
			a.failRemoval(r, rm, refusal)
		case isListed && a.remove(r, rm), !isListed && a.removeReplication(r, rm.change):
			done = append(done, rm.parts()...)
		}
	}
	q.eachRemoval(false, remove)
	plans, steps := a.newReloadPlans(file), sectionSteps{}
	for _, e := range q.edited {
		if a.runningBroker(e.Str("broker")) != nil {
			steps[e] = plans.of(e).Edit(e)
		}
	}
	for e, result := range a.applyInOrder(q.edited, steps) {
		switch c := q.of[e]; {
		case result.err != nil:
			a.reportFailure(r, c, result.err)
			failed = append(failed, e)
		case steps[e] == nil || a.server.Broker(e.Str("broker")).Where() != nil:
		case result.notApplied != "":
			partial = append(partial, e)
			a.reportApplied(r, c, result.notApplied)
		default:
			plans.of(e).WarnOfChange(steps[e], c.before)
			done = append(done, c)
			a.reportApplied(r, c, "")
		}
	}
	sections.KeepForFailed(sectionHost{a}, q.order, failed)
	q.eachRemoval(true, remove)
	for _, c := range a.entities.unremoved {
		if c.kind.isOfBroker() && a.runningBroker(c.before.Str("broker")) != nil {
			plans.of(c.before).NoteKept(c.before)
		}
	}
	a.recordChanges(plans, done, partial, failed)
}

// describeAtFollower says why a cluster's follower does not apply a change to the store.
func (c *change) describeAtFollower() string {
	if c.section().IsShared() {
		return fmt.Sprintf("%s %s is stored by the cluster's leader, once that router has this shared file", c.kind.Name, c.key)
	}
	return fmt.Sprintf("%s %s is stored by the cluster's leader, so reload that router too", c.kind.Name, c.key)
}

// reloadPlans has the plans of one reload.
type reloadPlans struct {
	agent    *Agent
	file     *config.Config
	byBroker map[string]*sections.Plan
}

func (a *Agent) newReloadPlans(file *config.Config) reloadPlans {
	return reloadPlans{a, file, map[string]*sections.Plan{}}
}

// of returns the plan for a section's broker, and starts it if necessary.
func (p reloadPlans) of(e *config.Entity) *sections.Plan {
	name := e.Str("broker")
	if p.byBroker[name] == nil {
		file := p.file
		if !p.agent.isInService(name) {
			file = nil
		}
		p.byBroker[name] = p.agent.planWith(name, file)
	}
	return p.byBroker[name]
}

// recordChanges stores which sections a reload has applied or removed, and which it could apply only in part or not at all.
func (a *Agent) recordChanges(plans reloadPlans, done []change, partial, failed []*config.Entity) {
	for _, e := range partial {
		plans.of(e).NoteAppliedInPart(e)
	}
	for _, c := range done {
		if c.after == nil {
			plans.of(c.before).NoteRemoved(c.before)
		} else {
			plans.of(c.after).NoteApplied(c.after)
		}
	}
	for _, e := range failed {
		if d, err := a.definitionOf(e); err == nil && a.server.Broker(e.Str("broker")).Where() == nil {
			plans.of(e).NoteFailed(d)
		}
	}
	for name, plan := range plans.byBroker {
		a.storeRecord(name, plan.Record())
	}
}

// reportApplied records a change that was applied, except for the setting that notApplied may describe.
func (a *Agent) reportApplied(r *Reload, c change, notApplied string) {
	a.findings.resolve(c.key, notInFile, noRoutes)
	if notApplied == "" {
		r.addDone(c)
		return
	}
	r.Failed = append(r.Failed, notApplied)
	a.listUnapplied(c, notApplied)
}

// followFile makes the addresses of the clusters that this router follows match a reloaded file.
func (a *Agent) followFile() {
	for _, e := range a.brokers() {
		if name := e.Str("name"); a.isFollower(name) {
			a.followCluster(name, a.server.Cluster(name).Definitions())
		}
	}
	a.updateLists()
}
