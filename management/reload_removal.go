package management

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/broker"
	"qdrouter/config"
	"qdrouter/management/internal/sections"
)

// A queue, topic or subscription that is removed from the file stays in service while it has messages or
// consumers. It also stays until it exists at the router to which the shared file now assigns it (MG 9.3).

// A removal is a section that was removed from the file. Subscriptions that were removed together with their
// topic are part of the topic's removal.
type removal struct {
	change
	subscriptions []change
	// awaited maps each removed name to the other routers to which the shared file now assigns it.
	awaited map[string]config.RouterSet
	// names indexes the broker's shared file.
	names config.NameHosts
	// leaving has the keys of all queues, topics and subscriptions that the reload removes.
	leaving map[string]bool
	// problem is the text of the problem that is listed while the removal waits.
	problem string
	// isReplaced is true if the file assigns the name to another broker of this router, or to an external broker.
	isReplaced bool
	// isConfirmed is true if the name belongs to a retired site, so that an operator has accepted the loss of its messages.
	isConfirmed bool
	// wasShared is true if the section was in a shared text, although before is rebuilt from the store.
	wasShared bool
	// isOfRoster is true if the broker's shared text has a roster.
	isOfRoster bool
}

// parts returns the changes of a removal, with the topic last.
func (rm *removal) parts() []change { return append(slices.Clone(rm.subscriptions), rm.change) }

// groupRemovals returns the removals among changes, indexed by the removed section. The subscriptions of a
// removed topic are part of the topic's removal, and have no entries of their own.
func (a *Agent) groupRemovals(file *config.Config, changes []change) map[*config.Entity]*removal {
	removals, topics := map[*config.Entity]*removal{}, map[[2]string]*removal{}
	for _, c := range changes {
		if c.after == nil {
			removals[c.before] = &removal{change: c, awaited: map[string]config.RouterSet{}}
			if c.kind.Name == "topic" && a.storedAs(c.before) != nil {
				topics[[2]string{c.before.Str("broker"), address.Plain(c.before.Str("name"))}] = removals[c.before]
			}
		}
	}
	if len(removals) == 0 {
		return nil
	}
	brokerOf, hosts := map[string]string{}, map[*config.SharedText]config.NameHosts{}
	leaving, confirmed := map[string]bool{}, map[string]map[string]bool{}
	for _, e := range sections.Listed(file) {
		brokerOf[e.Str("name")] = e.Str("broker")
	}
	// linkedTo maps an address to the container to which an autoLink sends its messages.
	linkedTo := map[string]string{}
	for _, e := range file.Of("router.config.autoLink") {
		if e.Str("direction") == "out" && !e.Bool("fallback") {
			linkedTo[address.Plain(e.Str("address"))] = e.Str("containerId")
		}
	}
	for _, c := range changes {
		if c.after != nil || !sections.IsListed(c.kind.Name) {
			continue
		}
		rm, owner, name := removals[c.before], c.before.Str("broker"), c.before.Str("name")
		other, isInFile := brokerOf[name]
		target, isLinked := linkedTo[address.Plain(name)]
		rm.isReplaced = (isInFile && other != owner) || (isLinked && target != owner && c.before.Bool("waypoint"))
		rm.leaving, leaving[c.key] = leaving, true
		if at := [2]string{owner, c.before.Str("topic")}; topics[at] != nil {
			delete(removals, c.before)
			rm, topics[at].subscriptions = topics[at], append(topics[at].subscriptions, c)
		}
		text := file.SharedTextOf(owner)
		if _, isRead := confirmed[owner]; !isRead {
			confirmed[owner] = a.retiredNames(owner, text)
		}
		if rm.before == c.before && confirmed[owner][name] && !isInFile {
			rm.isConfirmed = true
			continue
		}
		if _, isRead := hosts[text]; !isRead {
			hosts[text] = text.NameHosts()
		}
		rm.names, rm.isOfRoster = hosts[text], text.Roster() != nil
		if routers := rm.names.Of(name); len(routers) > 0 && !isInFile {
			rm.awaited[name] = routers
		}
	}
	return removals
}

// retiredNames returns the names that a broker may delete with their messages as it takes a shared text, which may be nil (CFG B51).
func (a *Agent) retiredNames(broker string, text *config.SharedText) map[string]bool {
	b := a.runningBroker(broker)
	if b == nil || text == nil || len(text.Retired) == 0 {
		return nil
	}
	if stored := StoredSharedText(b.AppliedSections()); stored != nil {
		return text.RetiredNames(stored.Serial)
	}
	return nil
}

// storedAs returns the broker's entity with the name and type of a section, or nil. An entity of another type
// does not count, because the section was skipped and has not created it.
func (a *Agent) storedAs(e *config.Entity) *queueRow {
	if info, ok := a.nodeOf(e.Type.Name, e.Str("broker"), e.Str("name")); ok {
		return &queueRow{broker: e.Str("broker"), QueueInfo: info}
	}
	return nil
}

// otherHosts returns the routers that have an online broker which lists name. It ignores the given broker of
// this router.
func (a *Agent) otherHosts(broker, name string) (routers []string) {
	for _, at := range a.core.LocateName(address.Plain(name)) {
		if at.Listed && at.Online && !a.isHostOf(broker, at.Host) {
			routers = append(routers, routerOf(at))
		}
	}
	return routers
}

// A verdict says what can be done now about a removal. The removal can be completed if keptFor is nil and
// drains is false.
type verdict struct {
	// queue is the entity to remove, or nil if the broker does not have it.
	queue      *queueRow
	retirement broker.Retirement
	// keptFor says what still depends on the name, if the name must be kept.
	keptFor error
	// isMoving is true if the name is kept until another router hosts it.
	isMoving bool
	// drains is true if another broker takes the new messages, so that the queue only has to deliver its backlog.
	drains bool
}

// judge decides a removal, for a reload and for its dry run. A reload passes the zero forecast.
func (a *Agent) judge(rm *removal, ahead forecast) (v verdict) {
	if v.queue = a.storedAs(rm.before); v.queue == nil || rm.isConfirmed {
		return v
	}
	owner, name := v.queue.broker, v.queue.Definition.Name
	hasSuccessor := rm.isReplaced || (v.queue.Definition.Waypoint && len(a.otherHosts(owner, name)) > 0)
	v.retirement = broker.Retirement{Name: name, HasSuccessor: hasSuccessor}
	for _, c := range rm.parts() {
		part := c.before.Str("name")
		if routers := rm.awaited[part]; routers != nil && v.queue.Definition.Waypoint && a.storedAs(c.before) != nil &&
			!slices.ContainsFunc(a.otherHosts(owner, part), routers.Has) {
			v.isMoving = true
			v.keptFor = fmt.Errorf("the shared file gives the %s %q to %s, where it has not arrived", c.kind.Name, part, strings.Join(routers, ", "))
			return v
		}
		v.retirement.Subscriptions = append(v.retirement.Subscriptions, part)
	}
	if rm.kind.Name == "subscription" {
		if other := a.core.BypassedWithout(owner, name); other != "" {
			v.keptFor = fmt.Errorf("%v declares it too, and its topic's publishes go to this broker", other)
			return v
		}
	}
	v.keptFor = a.server.Broker(owner).CheckRetirement(v.retirement)
	switch _, hasMessages := errors.AsType[*broker.LossError](v.keptFor); {
	case rm.kind.Name == "subscription" && v.keptFor == nil && !hasSuccessor:
		v.keptFor = a.checkFeed(rm, ahead)
	case rm.kind.Name != "queue":
	case hasMessages && hasSuccessor:
		v.keptFor, v.drains = nil, true
	case v.keptFor == nil && !hasSuccessor && v.queue.Definition.Forward.To == "" && a.countConsumers(v.queue) > 0:
		// These consumers are attached to Qpid Dispatch routers, where the broker does not see them.
		v.keptFor = fmt.Errorf("the queue %q has consumers", name)
	}
	return v
}

// checkFeed refuses the removal of a subscription if a forwardTo feeds its topic, and no durable
// subscription would remain. The topic would drop messages that their source has accepted.
func (a *Agent) checkFeed(rm *removal, ahead forecast) error {
	owner, topic := rm.before.Str("broker"), address.Plain(rm.before.Str("topic"))
	feed := a.server.Broker(owner).FeedOf(topic)
	remains := func(name string) bool { return !rm.leaving[owner+"/"+name] }
	if slices.ContainsFunc(feed.Durable, remains) || ahead.subscribed[owner+"/"+topic] {
		return nil
	}
	isFed := feed.IsFedByLink || ahead.fed[topic] || rm.names.ForwardsTo(topic)
	for _, e := range a.brokers() {
		if b := a.runningBroker(e.Str("name")); b != nil && !isFed {
			isFed = slices.ContainsFunc(b.FeedOf(topic).Sources, func(name string) bool { return !ahead.changed[e.Str("name")+"/"+name] })
		}
	}
	switch {
	case isFed:
		return fmt.Errorf("a forwardTo feeds the topic %q, which would have no durable subscription", topic)
	case feed.IsEarly && rm.isOfRoster:
		return errFeedUnknown
	}
	return nil
}

// errFeedUnknown keeps a topic's last subscription while forwarders may still be reconnecting. With a roster, a text
// often arrives in that time, because a hub or site fetches it at its start.
var errFeedUnknown = errors.New("the broker has only just opened, and cannot know yet whether a forwardTo feeds the topic")

// describeKept says why a removal waits, and which command deletes the entity at once.
func (a *Agent) describeKept(rm *removal, v verdict) string {
	kept := "the " + rm.kind.Name + " is kept"
	if len(rm.subscriptions) > 0 {
		kept += " with its subscriptions"
	}
	cause, remedy, command := oneLine(v.keptFor), "To delete it now", a.suggest("delete", rm.kind.Name, rm.key)
	check := a.server.Broker(rm.before.Str("broker")).CheckRetirement(broker.Retirement{Name: rm.before.Str("name")})
	if loss, hasMessages := errors.AsType[*broker.LossError](check); hasMessages {
		if _, isNamed := errors.AsType[*broker.LossError](v.keptFor); !isNamed {
			cause += ", and " + oneLine(loss)
		}
		remedy, command = remedy+" and drop its messages", command.Words("ifEmpty=no")
	}
	return fmt.Sprintf("%s: %s, so %s until that changes. %s, run %s", rm.key, cause, kept, remedy, command)
}

// listKept lists a waiting removal as a problem, or updates the problem's text.
func (a *Agent) listKept(rm *removal, v verdict) {
	if text := a.describeKept(rm, v); text != rm.problem {
		rm.problem = text
		a.listChange(rm.change, text, finding{ofShared: rm.before.IsShared() || rm.isMove() || rm.isConfirmed || rm.wasShared, waits: rm.waits(v)})
	}
}

// awaitRemoval registers a removal that must wait, so that retryWaiting completes it later.
func (a *Agent) awaitRemoval(rm *removal, v verdict) {
	a.applyMovingSubscriptions(rm)
	a.keepSubscriptions(rm)
	a.listKept(rm, v)
	a.entities.waiting.removals[rm.key] = rm
	a.watchWaiting()
}

// waits reports whether a removal that must be kept completes without an operator.
func (rm *removal) waits(v verdict) bool {
	return v.isMoving || rm.isConfirmed || rm.kind.Name == "queue" || v.keptFor == errFeedUnknown
}

// reportRemoval adds a verdict to the result of a reload or dry run. A kept queue is pending, because it is
// deleted once it has no backlog and no consumers. A move is pending too, because it completes when the other
// router has the shared file. Any other kept entity usually needs the operator, so it counts as a failure.
func (a *Agent) reportRemoval(r *Reload, rm *removal, v verdict) {
	switch {
	case v.queue == nil:
	case v.drains:
		r.Pending = append(r.Pending, fmt.Sprintf("queue %s is draining, and is deleted once consumers have received its %d messages", rm.key, v.queue.Count))
	case v.keptFor == nil:
		r.addDone(rm.parts()...)
	case rm.waits(v):
		r.Pending = append(r.Pending, a.describeKept(rm, v))
	default:
		r.Failed = append(r.Failed, a.describeKept(rm, v))
	}
}

// remove runs the removal of a queue, topic or subscription, and reports whether it is complete. If
// something still depends on the name, retryWaiting tries again.
func (a *Agent) remove(r *Reload, rm *removal) (removed bool) {
	v, err := a.judge(rm, forecast{}), error(nil)
	switch owner := rm.before.Str("broker"); {
	case v.queue == nil, v.keptFor != nil:
	case v.drains:
		err = a.drainQueue(v.queue)
	default:
		if rm.isConfirmed {
			err = a.server.Broker(owner).Delete(v.queue.Definition.Name, false, false)
		} else {
			err = a.server.Broker(owner).Retire(v.retirement)
		}
		for _, c := range rm.parts() {
			a.followBroker(owner, c.before.Str("name"))
		}
		_, isLoss := errors.AsType[*broker.LossError](err)
		if _, isInUse := errors.AsType[*broker.InUseError](err); isLoss || isInUse {
			// The entity has gained messages or users since the verdict.
			v.keptFor, err = err, nil
		}
	}
	if err != nil {
		a.failRemoval(r, rm, err)
		return false
	}
	a.reportRemoval(r, rm, v)
	if v.keptFor != nil {
		a.awaitRemoval(rm, v)
		return false
	}
	for _, c := range rm.parts() {
		a.forgetRemoval(c.key)
	}
	return true
}

// failRemoval records a removal that only the next reload tries again.
func (a *Agent) failRemoval(r *Reload, rm *removal, err error) {
	a.keepSubscriptions(rm)
	a.reportFailure(r, rm.change, err)
}

// keepSubscriptions marks the subscriptions of a kept topic, so that the next reload tries to remove them
// again.
func (a *Agent) keepSubscriptions(rm *removal) {
	for _, c := range rm.subscriptions {
		a.retryLater(c)
	}
}

// removeReplication deletes the source or bridge of a section that the file no longer has, and
// reports whether it is gone. That drops no messages, because queues and replicas keep theirs.
func (a *Agent) removeReplication(r *Reload, c change) (removed bool) {
	owner, name := c.before.Str("broker"), c.before.Str("name")
	if !a.hasReplication(c.before) {
		return true
	}
	if err := a.server.Broker(owner).Delete(name, false, false); err != nil {
		a.restoreRoutes(owner, name)
		a.reportFailure(r, c, err)
		return false
	}
	a.deleteRoutes(c.key)
	a.findings.resolve(c.key, noRoutes)
	a.listOf(owner).outdated = true
	r.addDone(c)
	return true
}
