package queues

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/tests/internal/history"
)

// checkInvariants checks each running router and its broker.
func (r *run) checkInvariants() {
	for _, n := range r.nodes {
		if err := n.process.(*simProcess).brokenInvariants(); err != nil {
			r.history.Report(history.BrokenInvariant, r.history.Now(), "router %s: %v", n.id, err)
		}
	}
}

// An inspection looks through management for what remains at one router after all applications have left.
type inspection struct {
	*run
	node    *node
	manager *agent
}

func (r *run) inspectRouters() {
	for _, n := range r.nodes {
		i := inspection{r, n, n.agent(r)}
		i.inspectRouter()
		if slices.Contains(r.brokers, n) && slices.ContainsFunc(r.hosting.brokerNames(), func(broker string) bool { return r.serves(n, broker) }) {
			i.inspectQueues()
			i.inspectSubscriptions()
			i.inspectSite()
		}
		i.manager.requests.conn.close()
	}
}

// serves reports whether a router with brokers has the queues of one of them, and is not just a follower.
func (r *run) serves(n *node, broker string) bool {
	return !r.hosting.isClustered() || n == r.leader(broker)
}

func (i inspection) leakIf(leaks bool, what string, row attributes) {
	if leaks {
		i.history.Report(history.Leak, i.history.Now(), "router %s has %s: %v", i.node.id, what, row)
	}
}

// nonZero reports whether any of the named counts of a row is not 0.
func nonZero(row attributes, counts ...string) bool {
	return slices.ContainsFunc(counts, func(name string) bool { return !matches(row[name], 0) })
}

func (i inspection) inspectRouter() {
	for _, l := range i.manager.rows("router.link", "linkName", "owningAddr", "linkDir", "unsettledCount", "undeliveredCount") {
		i.leakIf(strings.HasPrefix(fmt.Sprint(l["linkName"]), "qdqueue."), "a broker link", l)
		i.leakIf(nonZero(l, "unsettledCount", "undeliveredCount"), "deliveries in flight", l)
	}
	for _, c := range i.manager.rows("connection", "role", "container") {
		i.leakIf(c["role"] == "normal" && c["container"] != i.manager.requests.conn.container, "a client's connection", c)
	}
	for _, a := range i.manager.rows("router.address", "name") {
		_, suffix, temporary := strings.Cut(fmt.Sprint(a["name"]), "$temp.")
		i.leakIf(temporary && !strings.HasSuffix(i.manager.replies.address, suffix), "a temporary address", a)
	}
}

func (i inspection) inspectQueues() {
	for _, q := range i.manager.rows("queue", "name", "site", "msgDepth", "unsettled", "consumerCount", "producerCount") {
		if q["site"] == "log" { // the other site's bridge stays attached
			continue
		}
		name := fmt.Sprint(q["name"])
		i.leakIf(strings.Contains(name, "$temp."), "a temporary queue", q)
		i.leakIf(nonZero(q, "unsettled", "consumerCount", "producerCount"), "a queue in use", q)
		i.leakIf(slices.Contains(i.queues, name) && nonZero(q, "msgDepth"), "messages that no consumer got", q)
	}
	for _, b := range i.manager.rows("broker", "transactionsOpen") {
		i.leakIf(nonZero(b, "transactionsOpen"), "open transactions", b)
	}
}

func (i inspection) inspectSubscriptions() {
	for _, s := range i.manager.rows("subscription", "topic", "subscriptionName", "durable", "consumerCount") {
		i.leakIf(s["durable"] != true || nonZero(s, "consumerCount"), "a subscription in use", s)
		if confirmed, ok := i.unsubscribed.Load(s["subscriptionName"]); ok {
			i.history.Report(history.FalseUnsubscribe, confirmed.(history.Time), "router %s has %v", i.node.id, s)
		}
	}
}

// inspectSite checks that a site follows the other one, and that a live topic's subscriptions are live too.
func (i inspection) inspectSite() {
	for _, b := range i.manager.rows("replicationBridge", "state", "reason") {
		if b["state"] != "running" {
			i.history.Report(history.ReplicationStopped, 0, "router %s has the bridge %v", i.node.id, b)
		}
	}
	live := map[any]bool{}
	for _, topic := range i.manager.rows("topic", "name", "site") {
		live[topic["name"]] = topic["site"] == "live"
	}
	for _, q := range i.manager.rows("queue", "name", "topic", "site", "replicaState") {
		if live[q["topic"]] && q["site"] != "live" && q["replicaState"] != "orphaned" {
			i.history.Report(history.SubscriptionLeftBehind, 0, "router %s has the live topic of %v", i.node.id, q)
		}
	}
}
