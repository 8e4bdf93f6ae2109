package sections

import (
	"cmp"
	"fmt"
	"slices"

	"qdrouter/address"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/queuelink"
)

// A Removal says when and whether a reload removes a section that has left the file.
type Removal struct {
	Section   *config.Entity
	Postponed bool  // it goes after the edits, because it is a subscription, or a target that an edit replaces; see [KeepForFailed]
	Refusal   error // why it is kept
}

// PlanRemovals returns a removal for each of the removed sections, in their order, except that subscriptions with a forwardTo come first:
// a topic keeps its last subscription while it is fed. edited are the sections that the same reload applies.
// The queues and topics of the running configuration do not count as a template's.
func PlanRemovals(h Host, running *config.Config, removed, edited []*config.Entity) []Removal {
	wanted, reused := map[Address]bool{}, map[Address]bool{}
	for _, e := range edited {
		wanted[nameOf(e)] = true
	}
	for _, e := range removed {
		reused[nameOf(e)] = wanted[nameOf(e)]
	}
	kept, former := keptTargets(h, running, removed, wanted), formerTargets(h, edited)
	removals := make([]Removal, len(removed))
	for i, e := range removed {
		followsEdits := e.Type.Name == "subscription" || userOf(former, e) != nil
		removals[i] = Removal{Section: e, Postponed: followsEdits && !reused[nameOf(e)] && !reused[nameAt(e, e.Str("topic"))]}
		if user := kept[e]; user != nil {
			removals[i].Refusal = fmt.Errorf("it is kept, because the %s '%s' has it from its template and still sends messages to it: "+
				"update or delete that, then reload", TypeOf(user), user.Name)
		}
	}
	isFeed := func(r Removal) bool { return r.Section.Type.Name == "subscription" && r.Section.Str("forwardTo") != "" }
	others := slices.DeleteFunc(slices.Clone(removals), isFeed)
	return append(slices.DeleteFunc(removals, func(r Removal) bool { return !isFeed(r) }), others...)
}

// KeepForFailed refuses the postponed removals of the targets that are still in use because edits have failed.
func KeepForFailed(h Host, removals []Removal, failed []*config.Entity) {
	former := formerTargets(h, failed)
	for i, r := range removals {
		if user := userOf(former, r.Section); user != nil && r.Postponed {
			removals[i].Refusal = fmt.Errorf("it is kept, because the %s '%s' still sends messages to it", user.Type.Name, user.Str("name"))
		}
	}
}

// formerTargets returns the targets that the queues and topics of sections have now, and lose by them, with the topics of those that are
// subscriptions. The value is one such section.
func formerTargets(h Host, sections []*config.Entity) map[Address]*config.Entity {
	former := map[Address]*config.Entity{}
	for _, e := range sections {
		for _, target := range StoredTargets(h, e) {
			if !slices.Contains(targetsOf(e), target) {
				former[target] = e
				if topic, _, ok := queuelink.SplitDeclared(target.Name); ok {
					former[nameAt(e, topic)] = e
				}
			}
		}
	}
	return former
}

// userOf looks up a section, or the topic of a subscription, in a result of formerTargets.
func userOf(targets map[Address]*config.Entity, e *config.Entity) *config.Entity {
	return cmp.Or(targets[nameOf(e)], targets[nameAt(e, e.Str("topic"))])
}

// A queue or topic keeps the dead-letter and expiry addresses with which its template has created it, whatever the file says later.

// keptTargets returns the removed sections that such a queue or topic needs, directly or through another kept one, each with one of them.
// wanted has the names that pass to another section.
func keptTargets(h Host, running *config.Config, removals []*config.Entity, wanted map[Address]bool) map[*config.Entity]*queue.Definition {
	removed, brokers := map[Address]bool{}, map[string]bool{}
	for _, e := range removals {
		name := nameOf(e)
		removed[name], brokers[name.Broker] = IsListed(e.Type.Name) && !wanted[name], true
	}
	users := map[Address]*queue.Definition{}
	for name := range brokers {
		findFormerTargets(h, running, name, removed, users)
	}
	kept := map[*config.Entity]*queue.Definition{}
	for more := true; more; {
		more = false
		for _, e := range removals {
			name := nameOf(e)
			if user := cmp.Or(users[name], users[nameAt(e, e.Str("topic"))], users[asParent(name)]); user != nil && removed[name] && kept[e] == nil {
				kept[e], more = user, true
				addTargets(users, StoredTargets(h, e), user)
			}
		}
	}
	return kept
}

// asParent returns the key for a topic that is needed only for one of its subscriptions, so that the others may go.
func asParent(topic Address) Address { return Address{topic.Broker, topic.Name + "::"} }

// addTargets notes the user of targets, and of the topics of those that are subscriptions.
func addTargets(users map[Address]*queue.Definition, targets []Address, user *queue.Definition) {
	for _, target := range targets {
		users[target] = user
		if topic, _, declared := queuelink.SplitDeclared(target.Name); declared {
			users[asParent(Address{target.Broker, topic})] = user
		}
	}
}

// findFormerTargets adds to users the targets that a broker's templates have given their queues and topics, and no longer have
// or are about to lose. It ignores the unused ones that end with their template or with a removed section, and the targets that a
// queue template would create again.
func findFormerTargets(h Host, running *config.Config, name string, removed map[Address]bool, users map[Address]*queue.Definition) {
	templates, queues, created := h.Templates(name), h.Queues(name), map[string]*queue.Definition{}
	for i := range queues {
		if d := queues[i].Definition; !d.Waypoint && d.Subscription.Topic == "" {
			created[d.Name] = d
		}
	}
	for _, e := range append(running.Of("queue"), running.Of("topic")...) {
		if e.Str("broker") == name {
			delete(created, e.Str("name"))
		}
	}
	for i := range queues {
		q := &queues[i]
		d := created[cmp.Or(q.Definition.Subscription.Topic, q.Definition.Name)]
		if d == nil {
			continue
		}
		own, templated := templates.Match(address.Plain(d.Name))
		staysSubscribed := q.Definition.Subscription.Durable && !removed[Address{name, address.Plain(q.Definition.Name)}]
		if !templated && !staysSubscribed && q.Count == 0 && q.Links == 0 {
			continue
		}
		for _, target := range []string{address.Plain(d.NamedDeadLetterAddress()), address.Plain(d.ExpiryAddress)} {
			isCurrent := templated && !removed[Address{name, target}] &&
				(target == address.Plain(own.Str("deadLetterAddress")) || target == address.Plain(own.Str("expiryAddress")))
			_, _, declared := queuelink.SplitDeclared(target)
			if t, ok := templates.Match(target); target != "" && !isCurrent && (!ok || declared || t.Type.Name != "queueTemplate") {
				addTargets(users, []Address{{name, target}}, d)
			}
		}
	}
}
