package sim

import (
	"fmt"
	"slices"
	"strings"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// checkInvariants checks each running router and its broker.
func (r *run) checkInvariants() {
	for _, n := range r.nodes {
		if err := n.Process.(*SimProcess).BrokenInvariants(); err != nil {
			r.history.Report(history.BrokenInvariant, r.history.Now(), "router %s: %v", n.ID, err)
		}
	}
}

// An inspection looks through management for what remains at one router after all applications have left.
type inspection struct {
	*run
	node    *node
	manager *Agent
}

func (r *run) inspectRouters() {
	for _, n := range r.nodes {
		i := inspection{r, n, n.Agent(r)}
		i.inspectRouter()
		if slices.Contains(r.brokers, n) && slices.ContainsFunc(r.hosting.brokerNames(), func(broker string) bool { return r.serves(n, broker) }) {
			i.inspectQueues()
			i.inspectSubscriptions()
			i.inspectSite()
		}
		i.manager.Requests.Conn.Close()
	}
}

// serves reports whether a router with brokers has the queues of one of them, and is not just a follower.
func (r *run) serves(n *node, broker string) bool {
	return !r.hosting.isClustered() || n == r.leader(broker)
}

func (i inspection) leakIf(leaks bool, what string, row Attributes) {
	if leaks {
		i.history.Report(history.Leak, i.history.Now(), "router %s has %s: %v", i.node.ID, what, row)
	}
}

func (i inspection) inspectRouter() {
	for _, l := range i.manager.Rows("router.link", "linkName", "owningAddr", "linkDir", "unsettledCount", "undeliveredCount") {
		i.leakIf(strings.HasPrefix(fmt.Sprint(l["linkName"]), brokerLinkPrefix), "a broker link", l)
		i.leakIf(NonZero(l, "unsettledCount", "undeliveredCount"), "deliveries in flight", l)
	}
	for _, c := range i.manager.Rows("connection", "role", "container") {
		i.leakIf(c["role"] == "normal" && c["container"] != i.manager.Requests.Conn.Container, "a client's connection", c)
	}
	for _, a := range i.manager.Rows("router.address", "name") {
		_, suffix, temporary := strings.Cut(fmt.Sprint(a["name"]), "$temp.")
		i.leakIf(temporary && !strings.HasSuffix(i.manager.Replies.Address, suffix), "a temporary address", a)
	}
}

func (i inspection) inspectQueues() {
	for _, q := range i.manager.Rows("queue", "name", "site", "msgDepth", "unsettled", "consumerCount", "producerCount") {
		if q["site"] == "log" { // the other site's bridge stays attached
			continue
		}
		name := fmt.Sprint(q["name"])
		i.leakIf(strings.Contains(name, "$temp."), "a temporary queue", q)
		i.leakIf(NonZero(q, "unsettled", "consumerCount", "producerCount"), "a queue in use", q)
		i.leakIf(slices.Contains(i.queues, name) && NonZero(q, "msgDepth"), "messages that no consumer got", q)
	}
	for _, b := range i.manager.Rows("broker", "transactionsOpen") {
		i.leakIf(NonZero(b, "transactionsOpen"), "open transactions", b)
	}
}

func (i inspection) inspectSubscriptions() {
	for _, s := range i.manager.Rows("subscription", "topic", "subscriptionName", "durable", "consumerCount") {
		i.leakIf(s["durable"] != true || NonZero(s, "consumerCount"), "a subscription in use", s)
		if confirmed, ok := i.unsubscribed.Load(s["subscriptionName"]); ok {
			i.history.Report(history.FalseUnsubscribe, confirmed.(history.Time), "router %s has %v", i.node.ID, s)
		}
	}
}

// inspectSite checks that a site follows the other one, and that a live topic's subscriptions are live too.
func (i inspection) inspectSite() {
	for _, b := range i.manager.Rows("replicationBridge", "state", "reason") {
		if b["state"] != "running" {
			i.history.Report(history.ReplicationStopped, 0, "router %s has the bridge %v", i.node.ID, b)
		}
	}
	live := map[any]bool{}
	for _, topic := range i.manager.Rows("topic", "name", "site") {
		live[topic["name"]] = topic["site"] == "live"
	}
	for _, q := range i.manager.Rows("queue", "name", "topic", "site", "replicaState") {
		if live[q["topic"]] && q["site"] != "live" && q["replicaState"] != "orphaned" {
			i.history.Report(history.SubscriptionLeftBehind, 0, "router %s has the live topic of %v", i.node.ID, q)
		}
	}
}
