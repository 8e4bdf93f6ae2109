package queues

import (
	"fmt"
	"slices"
	"strings"
	"testing/synctest"

	"qdrouter/broker"
	"qdrouter/tests/internal/history"
)

// checkInvariants checks each running router and its broker, once all of them are idle.
func (r *run) checkInvariants() {
	synctest.Wait()
	for _, n := range r.nodes {
		p := n.running.Load()
		if p == nil {
			continue
		}
		if err := p.CheckInvariants(); err != nil {
			r.history.Report(history.BrokenInvariant, r.history.Now(), "router %s: %v", n.id, err)
		}
	}
}

// checkLeaks checks that nothing remains of the applications, which have all left.
func (r *run) checkLeaks() {
	replicating := r.checkBridges()
	for _, n := range r.nodes {
		leak := func(what string, row attributes) {
			r.history.Report(history.Leak, r.history.Now(), "router %s has %s: %v", n.id, what, row)
		}
		manager := n.agent(r)
		for _, l := range manager.rows("router.link", "linkName", "owningAddr", "linkDir", "unsettledCount", "undeliveredCount") {
			if strings.HasPrefix(fmt.Sprint(l["linkName"]), "qdqueue.") {
				leak("a broker link", l)
			}
			if replicating && !(matches(l["unsettledCount"], 0) && matches(l["undeliveredCount"], 0)) {
				leak("deliveries in flight", l)
			}
		}
		for _, c := range manager.rows("connection", "role", "container") {
			if c["role"] == "normal" && c["container"] != manager.requests.conn.container {
				leak("a client's connection", c)
			}
		}
		for _, a := range manager.rows("router.address", "name") {
			if name := fmt.Sprint(a["name"]); strings.Contains(name, "$temp.") && !strings.Contains(manager.replies.address, name[2:]) {
				leak("a temporary address", a)
			}
		}
		if replicating && slices.Contains(r.brokers, n) && (r.hosting != raftCluster || n == r.leader()) {
			r.checkBroker(manager, leak)
		}
		manager.requests.conn.close()
	}
}

// checkBridges reports whether both sites replicate, if there are two.
func (r *run) checkBridges() bool {
	running := true
	for _, n := range r.brokers {
		for _, b := range n.running.Load().Broker("broker").Bridges() {
			if b.State != broker.BridgeRunning {
				r.history.Report(history.ReplicationStopped, 0, "the bridge of router %s is %s: %s", n.id, b.State, b.Why)
				running = false
			}
		}
	}
	return running
}

func (r *run) checkBroker(manager *agent, leak func(string, attributes)) {
	for _, q := range manager.rows("queue", "name", "site", "msgDepth", "unsettled", "consumerCount", "producerCount") {
		name := fmt.Sprint(q["name"])
		switch {
		case q["site"] == "log": // the other site's bridge stays attached
		case strings.Contains(name, "$temp."):
			leak("a temporary queue", q)
		case !matches(q["unsettled"], 0) || !matches(q["consumerCount"], 0) || !matches(q["producerCount"], 0):
			leak("a queue in use", q)
		case slices.Contains(r.queues, name) && !matches(q["msgDepth"], 0):
			leak("messages that no consumer got", q)
		}
	}
	for _, s := range manager.rows("subscription", "topic", "subscriptionName", "durable", "consumerCount") {
		if s["durable"] != true || !matches(s["consumerCount"], 0) {
			leak("a subscription in use", s)
		}
		if confirmed, ok := r.unsubscribed.Load(s["subscriptionName"]); ok {
			r.history.Report(history.FalseUnsubscribe, confirmed.(history.Time), "%v", s)
		}
	}
	for _, b := range manager.rows("broker", "transactionsOpen") {
		if !matches(b["transactionsOpen"], 0) {
			leak("open transactions", b)
		}
	}
}
