package queues

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"qdrouter/tests/internal/history"
)

// A knownViolation is a fault of the product that is not fixed yet. A violation that matches none fails the simulation. The list only
// shrinks: a fix removes its row, and a new kind of fault is fixed instead of being listed.
type knownViolation struct {
	kind      history.Kind
	when      func(history.Violation) bool
	frequency frequency
	cause     string
}

// A frequency says whether the fixed seeds find a known violation. They must find the common ones, which shows that the simulation
// works, and that those rows are still needed.
type frequency bool

const common, rare frequency = true, false

// A violation counts for the first row that matches.
var knownViolations = []*knownViolation{
	// What a client's link loses with its broker link.
	{history.UnacceptedLost, afterOutage, common, "sends in flight are released or modified"},
	{history.UnmarkedDuplicate, afterOutage, common, "a consumer keeps its prefetch, and its acknowledgements are dropped"},
	{history.NeedlessDuplicate, afterOutage, common, "the same in a planned event"},
	{history.NeedlessRollback, afterOutage, rare, "each message of that prefetch fails a transaction"},
	{history.TwoConsumers, afterOutage, common, "the broker forgets the active consumer, which keeps its prefetch"},
	{history.OutOfOrder, afterOutage, rare, "the old broker link holds messages while the new one consumes"},
	{history.LockedOut, afterOutage, rare, "the old broker link holds the subscription"},
	{history.SubscriberGap, afterOutage, common, "a non-durable subscription ends with its broker link"},
	{history.TemporaryEmptied, afterOutage, common, "a temporary queue ends with its broker link"},
	{history.ReplyBlocked, afterOutage, rare, "its name states a former leader, which is taken to be in an outage"},

	// What routers know about queues and topics.
	{history.TopicBypassed, afterOutage, rare, "a router takes a topic that it has not heard of, or has forgotten, for an ordinary address"},
	{history.QueueBypassed, afterOutage, rare, "the same for a queue"},
	{history.NoCoordinator, afterOutage, common, "a router that has not heard of a broker has no coordinator"},
	{history.SubscriptionNotMade, afterOutage, common, "a router that has not heard of a topic confirms subscriptions itself"},
	{history.SubscriptionNotMade, afterCreate, rare, "create returns before the other routers know the topic"},
	{history.UnacceptedLost, afterCreate, rare, "they also release its messages"},
	{history.FalseDeletion, afterOutage, rare, "a router forgets a name in a long or a second outage, and reports that as a deletion"},
	{history.NoRoute, afterOutage, rare, "the same for a template, which a reload also deletes for a moment"},
	{history.FalseUnsubscribe, afterOutage, rare, "a router confirms an unsubscribe that has not reached every broker"},
	{history.ShardMissed, afterOutage, rare, "a subscription is made only at the shards that are online"},
	{history.NotDetached, always, common, "the publishers of a deleted topic are moved to the ordinary address"},
	{history.FormerSiteServed, afterSiteLoss, rare, "the site is taken for a second shard until its bridge connects"},
	{history.SubscriptionLeftBehind, afterPromotion, rare, "a promotion covers only the subscriptions that have been replicated"},
	{history.ReplicationStopped, atSubscription, rare, "a subscription is made or replaced at one site while the other still has its own"},
}

func always(history.Violation) bool { return true }

// afterOutage requires a fault that can end a connection, a route or a broker link. A reload of declared queues is none.
func afterOutage(v history.Violation) bool {
	return slices.ContainsFunc(v.Faults, func(f *history.Fault) bool { return f.Kind != "reload" })
}

func afterCreate(v history.Violation) bool { return v.Fresh }

func afterSiteLoss(v history.Violation) bool {
	return slices.ContainsFunc(v.Faults, func(f *history.Fault) bool { return f.LosesTail })
}

func afterPromotion(v history.Violation) bool {
	return slices.ContainsFunc(v.Faults, func(f *history.Fault) bool { return f.LosesTail || f.Kind == "switchover" })
}

func atSubscription(v history.Violation) bool {
	return afterPromotion(v) && strings.Contains(v.Text, "/$sub/")
}

// damagesSite reports whether a violation lasts until an operator repairs the sites.
func damagesSite(v history.Violation) bool {
	return v.Kind == history.ReplicationStopped || v.Kind == history.SubscriptionLeftBehind
}

// followsFromDamage reports whether a violation concerns the subscriptions or the replicas that such damage affects.
func followsFromDamage(v history.Violation) bool {
	switch v.Kind {
	case history.AcceptedLost:
		return v.Topic
	case history.ReplicationStopped: // in the other direction
		return strings.Contains(v.Text, "the other site has not received all of its messages")
	case history.Stuck:
		return strings.Contains(v.Text, "attach") || strings.Contains(v.Text, "gave up")
	case history.Leak:
		return strings.Contains(v.Text, "deliveries in flight") || (strings.Contains(v.Text, "site:") && !strings.Contains(v.Text, "site:live"))
	}
	return false
}

// classify sorts the violations of a run into the instances of known ones, and the rest.
func classify(all []history.Violation) (known map[*knownViolation][]history.Violation, unknown []history.Violation) {
	known = map[*knownViolation][]history.Violation{}
	damaged, stopped := false, false
	for _, v := range all {
		i := slices.IndexFunc(knownViolations, func(k *knownViolation) bool { return k.kind == v.Kind && k.when(v) })
		if i < 0 {
			unknown = append(unknown, v)
			continue
		}
		known[knownViolations[i]] = append(known[knownViolations[i]], v)
		damaged = damaged || damagesSite(v)
		stopped = stopped || v.Kind == history.ReplicationStopped
	}
	return known, slices.DeleteFunc(unknown, func(v history.Violation) bool {
		stranded := stopped && v.Kind == history.AcceptedLost && v.AtFormerSite // until replication resumes
		return stranded || (damaged && followsFromDamage(v))
	})
}

// A tally counts the seeds that found each known violation.
type tally struct {
	mu    sync.Mutex
	seeds int
	found map[*knownViolation]int
}

func (t *tally) add(known map[*knownViolation][]history.Violation) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.found == nil {
		t.found = map[*knownViolation]int{}
	}
	t.seeds++
	for k := range known {
		t.found[k]++
	}
}

func (t *tally) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "of %d seeds, these found a known violation:", t.seeds)
	for _, k := range knownViolations {
		fmt.Fprintf(&b, "\n%6d  %s: %s", t.found[k], k.kind, k.cause)
	}
	return b.String()
}
