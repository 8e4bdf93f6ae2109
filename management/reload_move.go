package management

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/management/internal/sections"
)

// A move is a removal whose name the shared file gives to another router (MG 9.3).

// isMove reports whether a removal is a move.
func (rm *removal) isMove() bool { return rm.awaited[rm.before.Str("name")] != nil }

// applyMovingSubscriptions gives a topic whose move waits the subscriptions of the shared file, with
// their settings. Its broker usually stays the primary meanwhile, so they can get messages only here.
// New subscriptions become parts of the removal.
func (a *Agent) applyMovingSubscriptions(rm *removal) {
	if !rm.isMove() {
		return
	}
	owner := rm.before.Str("broker")
	for _, e := range rm.names.SubscriptionsOf(rm.before.Str("name")) {
		e, name := sections.WithAttribute(e, "broker", owner), e.Str("name")
		if a.isStored(e) && rm.awaited[name] == nil { // it belongs to a request, or to a section of this router
			continue
		}
		if !a.isStored(e) && a.core.PrimaryWithout(owner, name) != "" {
			continue
		}
		if err := a.applySubscription(e, payer{}); err != nil {
			a.warningf("The section of the subscription %s is not applied until its topic has moved: %s", sectionKey(e), oneLine(err))
		} else if rm.awaited[name] == nil {
			rm.awaited[name] = rm.names.Of(name)
			rm.subscriptions = append(rm.subscriptions, change{a.kindOf("subscription"), sectionKey(e), e, nil})
		}
	}
}

// resumeMoves has retryWaiting complete the moves among a broker's leftovers, which a restart or failover has interrupted.
// It runs the removals of an applied text that the store has missed. That must precede the store's record of the text,
// which ends the consent of a retirement. It returns the other leftovers, which only a request deletes.
func (a *Agent) resumeMoves(name string, plan *sections.Plan, leftovers []*queue.Definition) (others []*queue.Definition) {
	if a.currentConfig.SharedTextOf(name) == nil {
		return leftovers
	}
	var changes []change
	for _, d := range leftovers {
		if k := a.kindOf(sections.TypeOf(d)); sections.IsListed(k.Name) && d.Waypoint && !a.findings.has(findingKey{sectionNotRemoved, name + "/" + d.Name}) {
			if e, _, err := config.Normalize(k.EntityType, map[string]any{"name": d.Name, "broker": name}); err == nil {
				changes = append(changes, change{k, sectionKey(e), e, nil})
			}
		}
	}
	moving := map[string]bool{}
	q := a.sortQueueChanges(&Reload{}, a.currentConfig, changes)
	missed := a.missedRemovals(name, plan, len(changes) > 0)
	resume := func(rm *removal, refusal error) {
		note := plan.NoteKept
		switch rm.wasShared = missed[rm.before.Str("name")]; {
		case refusal != nil:
			return
		case rm.isMove():
			a.awaitRemoval(rm, verdict{isMoving: true, keptFor: fmt.Errorf("it is moving to %s", strings.Join(rm.awaited[rm.before.Str("name")], ", "))})
		case !rm.isConfirmed && !rm.wasShared:
			return
		case a.remove(&Reload{}, rm):
			note = plan.NoteRemoved
		}
		for _, c := range rm.parts() {
			note(c.before)
			moving[c.before.Str("name")] = true
		}
	}
	q.eachRemoval(false, resume)
	q.eachRemoval(true, resume)
	return slices.DeleteFunc(leftovers, func(d *queue.Definition) bool { return moving[d.Name] })
}

// missedRemovals returns the names that the last text in a broker's store gave this router, if a hub has numbered a
// later one. An operator has then confirmed a plan with their removal, and waits for it.
func (a *Agent) missedRemovals(broker string, plan *sections.Plan, hasLeftovers bool) map[string]bool {
	names, former, text := map[string]bool{}, plan.StoredText(), a.currentConfig.SharedTextOf(broker)
	if hasLeftovers && former != nil && former.Serial < text.Serial && text.Roster() != nil && !text.HasVersion() {
		for _, s := range former.SectionsAt(a.routerID) {
			names[strings.ReplaceAll(s.Subject, "${router}", a.routerID)] = true
		}
	}
	return names
}
