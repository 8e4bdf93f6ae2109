package management

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"qdrouter/config"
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
	c.brokers = a.withNeededBrokers(file, slices.DeleteFunc(c.brokers, a.keepsDefaultBroker), slices.Concat(c.entities, c.stored))
	err := a.checkReload(slices.Concat(c.vhosts, c.entities, c.brokers))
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
	a.planQueues(&r, file, stored)
	a.describeRouterChanges(&r, file)
	return r, nil
}

// planBrokers describes the changes to brokers, or returns why a new one could not be opened.
func (a *Agent) planBrokers(r *Reload, file *config.Config, changes []change) error {
	for _, c := range changes {
		e := a.entity(c.key)
		if c.after != nil && e == nil {
			if err := a.checkNewBroker(file, c.after); err != nil {
				return fmt.Errorf("%s: %s%s", c.key, oneLine(err), placeOf(c.after))
			}
		} else if c.after != nil {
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

// planQueues describes the changes to queues, topics, subscriptions and replication, with their effect
// on stored messages.
func (a *Agent) planQueues(r *Reload, file *config.Config, changes []change) {
	plans := a.newReloadPlans(file)
	for _, c := range changes {
		b := a.server.Broker(c.section().Str("broker"))
		if b == nil {
			r.addDone(c)
			continue
		}
		if b.Where() != nil {
			r.Pending = append(r.Pending, c.describeAtFollower())
			continue
		}
		switch effect := plans.of(c.section()).Foresee(c.before, c.after); {
		case effect.Refusal != "":
			r.Failed = append(r.Failed, c.key+": "+effect.Refusal+placeOf(c.after))
		case effect.Drains > 0:
			r.Pending = append(r.Pending, describeDrain(c.key, effect.Drains))
		case effect.Loss != "":
			r.Done = append(r.Done, c.String()+", which "+effect.Loss)
		default:
			r.addDone(c)
		}
	}
}
