package management

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"qdrouter/address"
	"qdrouter/config"
	"qdrouter/management/internal/sections"
)

// This file finds the changes of a reload, and describes them for a dry run.

// A reloadChanges has the changes that a file makes, grouped by the step that applies them.
type reloadChanges struct {
	logs, vhosts, entities, objects, brokers, stored []change
}

// diffObjects returns the changes to core objects. There may be many thousands, so the caller holds
// only a.reloadMu.
func (a *Agent) diffObjects(file *config.Config) (objects []change) {
	a.lock()
	unapplied := maps.Clone(a.entities.unapplied) // a new leader may change it while the objects are compared
	a.unlock()
	for _, k := range a.kinds { // schema order puts exchanges before their bindings
		if k.hasObjects() {
			objects = append(objects, a.diffSections(file, k, unapplied)...)
		}
	}
	return objects
}

// diffOthers adds the changes to all other types, and checks them against the running entities.
func (a *Agent) diffOthers(file *config.Config, c *reloadChanges) error {
	for _, k := range a.kinds { // schema order puts profiles before listeners and connectors
		switch {
		case k.Name == "log":
			c.logs = a.diffSections(file, k, a.entities.unapplied)
		case k.Name == "policy", k.Name == "vhost":
			c.vhosts = append(c.vhosts, a.diffSections(file, k, a.entities.unapplied)...)
		case k.Name == "broker":
			c.brokers = a.diffSections(file, k, a.entities.unapplied)
		case k.isOfBroker():
			c.stored = append(c.stored, a.diffSections(file, k, a.entities.unapplied)...)
		case !k.hasObjects() && k.isReloadable():
			c.entities = append(c.entities, a.diffSections(file, k, a.entities.unapplied)...)
		}
	}
	c.stored = removalsFirst(c.stored)
	c.brokers = a.withNeededBrokers(file, a.spareBrokers(c.brokers), slices.Concat(c.entities, c.stored))
	err := errors.Join(a.checkReload(slices.Concat(c.vhosts, c.entities, c.brokers)), a.checkDataDirsStay(c.brokers))
	if a.currentConfig.Shared == nil && file.HasSameOwnFile(a.currentConfig) && file.Shared != nil {
		return err // a follower's first text has no predecessor to keep, so its conflicting queues fail singly, as at a start
	}
	stored, _ := a.catchUpShared(file, slices.Clone(c.stored)) // a section that is not applied cannot conflict with the store
	return errors.Join(err, a.checkQueueChanges(stored))
}

// PlanReload returns what [Agent.Reload] would do, or why it would refuse the file, and changes nothing.
// It does not find the failures that only an attempt shows, such as a port that is in use.
func (a *Agent) PlanReload(file *config.Config) (r Reload, err error) {
	a.reloadMu.Lock()
	defer a.reloadMu.Unlock()
	lists := a.planLists(file)
	file = lists.withEndpointsInUse(file, a.currentConfig)
	c := reloadChanges{objects: a.diffObjects(file)}
	a.lock()
	defer a.unlock()
	if err := a.diffOthers(file, &c); err != nil {
		return r, err
	}
	if _, err := a.prepareVhosts(c.vhosts); err != nil {
		return r, err
	}
	r.addDone(slices.Concat(c.logs, c.vhosts)...)
	if err := a.planBrokers(&r, file, c.brokers); err != nil {
		return Reload{}, err
	}
	lists.describe(&r)
	r.addDone(slices.Concat(c.entities, c.objects)...)
	stored, _ := a.catchUpShared(file, c.stored)
	a.planBrokerRemovals(&r, c.brokers, a.planQueues(&r, file, stored))
	a.describeRouterChanges(&r, file)
	return r, nil
}

// planBrokers describes the new and changed brokers, or returns why a new one could not be opened.
func (a *Agent) planBrokers(r *Reload, file *config.Config, changes []change) error {
	for _, c := range changes {
		e := a.entity(c.key)
		if c.after == nil {
			continue
		}
		if e == nil {
			if err := a.checkNewBroker(file, c.after); err != nil {
				return fmt.Errorf("%s: %s%s", c.key, oneLine(err), placeOf(c.after))
			}
		} else {
			changed, kept := withRunningStore(c.after, e.config)
			for _, name := range kept {
				r.Left = append(r.Left, c.key+" "+name)
			}
			if sameSettings(e.config, changed) {
				continue
			}
		}
		r.addDone(c)
	}
	return nil
}

// remains is what a reload would leave of the sections that the file no longer has, by broker.
type remains struct {
	kept     map[string]*config.Entity // the first section that would be kept
	draining map[string]bool
}

// planBrokerRemovals describes what [Agent.removeBrokers] would do.
func (a *Agent) planBrokerRemovals(r *Reload, changes []change, left remains) {
	for _, c := range changes {
		e, name := a.entity(c.key), c.section().Str("name")
		if c.after != nil || e == nil {
			continue
		}
		switch pending, err := a.judgeBrokerRemoval(e, left.kept[name], left.draining[name]); {
		case err != nil:
			r.Failed = append(r.Failed, c.key+": "+oneLine(err))
		case pending != "":
			r.Pending = append(r.Pending, pending)
		default:
			r.addDone(c)
		}
	}
}

// A forecast has the effects of a dry run's earlier steps, which a reload finds in the brokers.
type forecast struct {
	changed    map[string]bool // by key, the sections that would be applied or removed
	fed        map[string]bool // the forwardTo of the applied sections
	subscribed map[string]bool // by key, the topics of the applied subscriptions
}

func (f forecast) noteApplied(c change) {
	f.changed[c.key], f.fed[address.Plain(c.after.Str("forwardTo"))] = true, true
	if c.kind.Name == "subscription" {
		f.subscribed[c.after.Str("broker")+"/"+address.Plain(c.after.Str("topic"))] = true
	}
}

// planQueues describes the changes to queues, topics, subscriptions and replication, in the order of [Agent.reloadQueues].
func (a *Agent) planQueues(r *Reload, file *config.Config, changes []change) remains {
	q, left := a.sortQueueChanges(r, file, changes), remains{map[string]*config.Entity{}, map[string]bool{}}
	ahead := forecast{map[string]bool{}, map[string]bool{}, map[string]bool{}}
	remove := func(rm *removal, refusal error) {
		var v verdict
		if refusal != nil {
			r.Failed = append(r.Failed, rm.key+": "+oneLine(refusal))
		} else if sections.IsListed(rm.kind.Name) {
			v = a.judge(rm, ahead)
			a.reportRemoval(r, rm, v)
		} else if source := a.storedAs(rm.before); source != nil && source.Count > 0 {
			r.Done = append(r.Done, fmt.Sprintf("%s, which drops its backlog of %d events", &rm.change, source.Count))
		} else {
			r.addDone(rm.change)
		}
		owner, isKept := rm.before.Str("broker"), refusal != nil || v.keptFor != nil
		left.draining[owner] = left.draining[owner] || v.drains
		if left.kept[owner] == nil && isKept {
			left.kept[owner] = rm.parts()[0].before
		}
		for _, c := range rm.parts() {
			ahead.changed[c.key] = !isKept && !v.drains
		}
	}
	q.eachRemoval(false, remove)
	for _, c := range changes {
		switch b := a.server.Broker(c.section().Str("broker")); {
		case b == nil:
			r.addDone(c)
		case b.Where() != nil, c.after == nil:
		default:
			notApplied, err := a.foreseeEdit(c.after)
			if err != nil {
				r.Failed = append(r.Failed, c.key+": "+oneLine(err)+placeOf(c.after))
				continue
			}
			ahead.noteApplied(c)
			if notApplied != "" {
				r.Failed = append(r.Failed, notApplied)
			} else {
				r.addDone(c)
			}
		}
	}
	q.eachRemoval(true, remove)
	return left
}

// foreseeEdit returns what [Agent.applySection] would return.
func (a *Agent) foreseeEdit(e *config.Entity) (notApplied string, err error) {
	check := func(e *config.Entity) error {
		d, err := a.definitionOf(e)
		if err != nil || !sections.IsQueueOrTopic(e.Type.Name) || a.storedAs(e) == nil {
			return err
		}
		return a.server.Broker(e.Str("broker")).CheckUpdate(d)
	}
	if q := a.storedAs(e); q != nil && sections.IsQueueOrTopic(e.Type.Name) {
		notApplied, _, err = a.applyToStored(e, q, check)
		return notApplied, err
	}
	return "", check(e)
}
