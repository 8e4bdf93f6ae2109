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
	kind  history.Kind
	when  func(history.Violation) bool
	cause string
}

var knownViolations = []*knownViolation{
	// What routers know about queues and topics.
	{history.TopicBypassed, afterOutage, "a router takes a topic that it has not heard of, or has forgotten, for an ordinary address"},
	{history.QueueBypassed, afterOutage, "the same for a queue"},
	{history.NoCoordinator, afterOutage, "a router that has not heard of a broker has no coordinator"},
	{history.FalseDeletion, afterOutage, "a router forgets a name in a long or a second outage, and reports that as a deletion"},
	{history.SubscriptionNotMade, afterCreate, "create returns before other routers know the topic, and they confirm subscriptions"},
	{history.UnacceptedLost, afterCreate, "they also release its messages"},
	{history.SubscriptionNotMade, afterOutage, "so does a router that has restarted"},
	{history.FalseUnsubscribe, afterOutage, "a router confirms an unsubscribe that has not reached every broker"},
	{history.ShardMissed, afterOutage, "a subscription is made only at the shards that are online"},
	{history.NotDetached, always, "the publishers of a deleted topic are moved to the ordinary address"},
	{history.FormerSiteServed, afterSiteLoss, "the site is taken for a second shard until its bridge connects"},
	{history.ReplicationStopped, liveAtBothSites, "a subscription that a promotion has missed is made again at the other site"},
	{history.SubscriptionLeftBehind, afterPromotion, "a promotion covers only the subscriptions that have been replicated"},

	// What a client's link loses with its broker link.
	{history.UnacceptedLost, afterOutage, "sends in flight are released or modified"},
	{history.UnmarkedDuplicate, afterOutage, "a consumer keeps its prefetch, and its acknowledgements are dropped"},
	{history.NeedlessDuplicate, afterOutage, "the same in a planned event"},
	{history.NeedlessRollback, afterOutage, "each message of that prefetch fails a transaction"},
	{history.TwoConsumers, afterOutage, "the broker forgets the active consumer, which keeps its prefetch"},
	{history.OutOfOrder, afterOutage, "the old broker link holds messages while the new one consumes"},
	{history.LockedOut, afterOutage, "the old broker link holds the subscription"},
	{history.SubscriberGap, afterOutage, "a non-durable subscription ends with its broker link"},
	{history.TemporaryEmptied, afterOutage, "a temporary queue ends with its broker link"},
	{history.ReplyBlocked, afterOutage, "its name states a former leader, which is taken to be in an outage"},
}

func always(history.Violation) bool { return true }

// afterOutage requires a fault that can end a connection or a broker. A reload is none.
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

func liveAtBothSites(v history.Violation) bool {
	return afterPromotion(v) && strings.Contains(v.Text, "/$sub/") && strings.Contains(v.Text, "live at both sites")
}

// Only an operator can repair the lasting kinds. In a run that has one, the kinds that follow from them are not counted.
var (
	lastingKinds   = []history.Kind{history.ReplicationStopped, history.SubscriptionLeftBehind}
	followingKinds = []history.Kind{history.Stuck, history.Leak, history.AcceptedLost}
)

// classify sorts the violations of a run into the instances of known ones, and the rest.
func classify(all []history.Violation) (known map[*knownViolation][]history.Violation, unknown []history.Violation) {
	known = map[*knownViolation][]history.Violation{}
	damaged := false
	for _, v := range all {
		i := slices.IndexFunc(knownViolations, func(k *knownViolation) bool { return k.kind == v.Kind && k.when(v) })
		if i < 0 {
			unknown = append(unknown, v)
			continue
		}
		known[knownViolations[i]] = append(known[knownViolations[i]], v)
		damaged = damaged || slices.Contains(lastingKinds, v.Kind)
	}
	return known, slices.DeleteFunc(unknown, func(v history.Violation) bool { return damaged && slices.Contains(followingKinds, v.Kind) })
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
