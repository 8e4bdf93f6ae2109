package report

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"qdrouter/internal/queuelink"
)

// A queueState is a queue, or the queue of a subscription, on one broker.
type queueState struct {
	hostedRow
	subscription row // empty for an ordinary queue
	total        queueCounts
	sample       *queueCounts // the growth of the counters during sampleTime; nil if the queue was not sampled
}

// queueCounts are the counters of a queue that show what becomes of its messages.
type queueCounts struct {
	enqueued, dequeued, acquired, released int64
	rejected, expired, displaced, purged   int64 // parts of dequeued
	refused, duplicates                    int64 // never enqueued
	lostInMove                             int64 // refused by the dead-letter or expiry queue
}

func countsOf(q row) queueCounts {
	return queueCounts{
		enqueued: q.number("msgTotalEnqueues"), dequeued: q.number("msgTotalDequeues"), acquired: q.number("acquires"), released: q.number("releases"),
		rejected: q.number("deadLettered"), expired: q.number("discardsTtl"), displaced: q.number("discardsRing"), purged: q.number("discardsPurge"),
		refused: q.number("discardsOverflow"), duplicates: q.number("duplicates"), lostInMove: q.number("undeliverable"),
	}
}

func (c queueCounts) minus(d queueCounts) queueCounts {
	return queueCounts{
		c.enqueued - d.enqueued, c.dequeued - d.dequeued, c.acquired - d.acquired, c.released - d.released,
		c.rejected - d.rejected, c.expired - d.expired, c.displaced - d.displaced, c.purged - d.purged,
		c.refused - d.refused, c.duplicates - d.duplicates, c.lostInMove - d.lostInMove,
	}
}

// addQueues files a router's queues under their names, and its clients' subscriptions under their topics.
func (n *snapshot) addQueues(s *routerState, queues, subscriptions *rows) {
	byQueue := map[string]row{}
	for sub := range subscriptions.all() {
		byQueue[sub.text("queue")] = sub.keep()
	}
	for r := range queues.all() {
		q := &queueState{hostedRow: hostedRow{r.keep(), s}, total: countsOf(r), subscription: row{rows: &rows{}}}
		if sub, ok := byQueue[r.text("name")]; ok {
			q.subscription = sub
		}
		a := n.address(cmp.Or(r.text("topic"), r.text("name")))
		if q.subscription.isTrue("declared") {
			a = n.address(r.text("name"))
		}
		a.queues = append(a.queues, q)
		if q.forwards() && q.live() {
			target := n.address(q.forwardTarget())
			target.forwarders = append(target.forwarders, q)
		}
	}
}

// addSubscribersOf gives a topic the declared and wildcard subscriptions that get its messages, and are filed under other addresses.
func (n *snapshot) addSubscribersOf(topic string) {
	a := n.address(topic)
	for _, name := range slices.Sorted(maps.Keys(n.addresses)) {
		for _, q := range n.addresses[name].queues {
			from := q.text("topic")
			matches := from == topic || (q.subscription.isTrue("wildcard") && queuelink.WordsOf(from).Matches(queuelink.WordsOf(topic)))
			if matches && name != topic && slices.ContainsFunc(a.topics, q.sharesBroker) {
				a.queues = append(a.queues, q)
			}
		}
	}
}

// isSubscription reports whether the queue holds the messages of a subscription to a topic.
func (q *queueState) isSubscription() bool { return q.text("topic") != "" }

// ready returns the number of messages that a consumer could receive now.
func (q *queueState) ready() int64 {
	return max(q.number("msgDepth")-q.number("unsettled")-q.number("scheduledCount")-q.number("deadLettersWaiting"), 0)
}

// consumers returns the number of clients that receive from the queue.
func (q *queueState) consumers() int64 {
	n := q.number("consumerCount")
	if q.isTrue("waypoint") && !q.rows.has("replicaState") {
		return max(n-1, 0) // the release without that attribute also counts the waypoint's own link
	}
	return n
}

// label names the queue or subscription in a sentence.
func (q *queueState) label() string {
	if !q.isSubscription() {
		return "queue " + q.text("name")
	}
	name, id := q.subscription.text("subscriptionName"), q.subscription.text("clientId")
	switch {
	case q.subscription.isTrue("declared"):
		return "subscription " + q.text("name")
	case id == "":
		return "subscription " + cmp.Or(name, q.text("name"))
	case name == "":
		return "subscription of client " + id
	}
	return "subscription " + name + " of client " + id
}

// sampleTime is the interval between the two readings of a queue's counters.
const sampleTime = time.Second

// needsSample reports whether the totals leave open what happens to the queue's messages now. A consumer that rejects everything
// after a month of good work hardly changes the totals, and neither does one that has been fixed.
func (q *queueState) needsSample() bool {
	c := q.total
	waiting := q.number("msgDepth") > 0 && (c.released > 0 || (q.consumers() > 0 && q.number("oldestAgeSeconds") >= minWaitSeconds))
	return q.live() && (waiting || c.rejected+c.expired+c.displaced+c.duplicates > 0)
}

// sampleQueues reads the counters of those queues of the addresses again that need it, after one wait for all of them.
func (n *snapshot) sampleQueues(addresses ...*addressState) {
	wanted := map[*routerState]map[string]*queueState{} // by identity
	for _, a := range addresses {
		for _, q := range a.queues {
			if !q.needsSample() {
				continue
			}
			if wanted[q.at] == nil {
				wanted[q.at] = map[string]*queueState{}
			}
			wanted[q.at][q.text("identity")] = q
		}
	}
	if len(wanted) == 0 {
		return
	}
	select {
	case <-time.After(sampleTime):
	case <-n.routers[0].ctx.Done():
		return
	}
	for s, queues := range wanted {
		again, err := s.queryIfAllowed("queue")
		if err != nil {
			continue // the totals still apply
		}
		for r := range again.all() {
			if q := queues[r.text("identity")]; q != nil {
				growth := countsOf(r).minus(q.total)
				q.sample = &growth
			}
		}
	}
}
