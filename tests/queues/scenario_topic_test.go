package queues

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/tests/internal/rig"
)

func topicSection(name string) string { return section("topic", attributes{"name": name}) }

func expectCondition(l *link, want amqp.Symbol) {
	l.t.Helper()
	if err := l.expectRefusal(); err.Condition != want {
		l.t.Errorf("%s for %q: refused with %v, want %s", l.role, l.address, err, want)
	}
}

// TestPolicyAppliesToTopics has a client that may use only the topic "open", and takes the client id of one that may use all.
func TestPolicyAppliesToTopics(t *testing.T) {
	t.Parallel()
	vhost := func(name, rights string) string {
		return section("vhost", attributes{"hostname": name, "allowUnknownUser": "yes", "groups": `{
        "$default": {"remoteHosts": "*", "allowAnonymousSender": true, ` + rights + `}
    }`})
	}
	policy := []string{
		section("policy", attributes{"enableVhostPolicy": "yes"}),
		vhost("$default", `"sources": "*", "targets": "*", "allowDynamicSource": true`),
		vhost("limited", `"sources": "open", "targets": "open"`),
	}
	host := interior(t, "A", append(policy, storeSection(t), topicSection("open"), topicSection("secret"))...)
	access := interior(t, "B", policy...).join(host)
	ports := map[string]int{
		"same-router":     host.listen(attributes{"policyVhost": "limited"}),
		"broker-listener": host.listen(attributes{"policyVhost": "limited", "role": "broker"}),
		"second-router":   access.listen(attributes{"policyVhost": "limited"}),
	}
	start(host, access)
	awaitTopic(t, access.clients, "open")
	awaitTopic(t, access.clients, "secret")
	dialAs(t, host.clients, "alice").session().receiver("secret", durableSubscriber("sub")).suspend()
	host.connect(t).sender(named, "secret").put(durable("confidential"))
	queue := fmt.Sprint(host.agent(t).subscriptions("secret", "queue")[0]["queue"])

	for name, port := range ports {
		t.Run(name, func(t *testing.T) {
			s := dialAs(t, port, "alice").session()
			allowed := s.receiver("open", durableSubscriber(name))
			s.sender(anonymous, "open").put(durable("public"))
			allowed.fetch("public")
			allowed.suspend()
			s.unsubscribe(name)

			expectCondition(s.receiver("secret", subscriber).link, amqp.ErrCondUnauthorizedAccess)
			expectCondition(s.sender(named, "secret").link, amqp.ErrCondUnauthorizedAccess)
			s.sender(anonymous, "secret").send(durable("forged")).expectOutcome(amqp.CodeRejected)
			s.receiver(queue).expectRefusal()
			s.findSubscription("sub").expectRefusal()
			// Moving the subscription to an allowed topic would delete its messages.
			dialAs(t, port, "alice").session().receiver("open", durableSubscriber("sub")).conn.close()
			host.agent(t).awaitSubscriptions("secret", attributes{"count": 1, "consumerCount": 0, "msgDepth": 1})
		})
	}
}

// TestTenantsHaveTheirOwnSubscriptions uses the same topic, client id and subscription names in two tenants.
func TestTenantsHaveTheirOwnSubscriptions(t *testing.T) {
	t.Parallel()
	host := interior(t, "A", storeSection(t), topicSection("acme/news"), topicSection("globex/news"))
	access := interior(t, "B").join(host)
	ports := map[string]int{}
	for _, tenant := range []string{"acme", "globex"} {
		ports[tenant] = access.listen(attributes{"multiTenant": "yes", "policyVhost": tenant})
	}
	start(host, access)
	connect := func(tenant string) *session { return dialAs(t, ports[tenant], "app").session() }
	subscriptions := []linkOption{durableSubscriber("sub"), sharedSubscriber("workers", true)}
	for tenant, port := range ports {
		awaitTopic(t, port, "news")
		for _, subscription := range subscriptions {
			connect(tenant).receiver("news", subscription).suspend()
		}
	}
	for tenant := range ports {
		connect(tenant).sender(anonymous, "news").put(durable(tenant))
	}

	acme := connect("acme")
	acme.unsubscribe("sub")
	acme.unsubscribe("workers|global", globally)
	expectCondition(acme.findSubscription("sub").link, amqp.ErrCondNotFound)
	host.agent(t).awaitSubscriptions("acme/news", attributes{"count": 0})
	for _, subscription := range subscriptions {
		connect("globex").receiver("news", subscription).expectOnly("globex")
	}
}

// TestMemoryLimitAppliesToClientsOfTopics fills each kind of destination that a client can create until the broker refuses, or
// for a subscription pauses the publisher.
func TestMemoryLimitAppliesToClientsOfTopics(t *testing.T) {
	t.Parallel()
	const maxMemory, messageSize = 8 << 20, 64 << 10
	// Each case returns the address to fill. Closing the connection must free the memory.
	for name, create := range map[string]func(*session) string{
		"subscription":          func(s *session) string { return s.receiver("news", subscriber).address },
		"template-subscription": func(s *session) string { return s.receiver("events.a", subscriber).address },
		"temporary-queue":       func(s *session) string { return s.temporary("temporary-queue") },
		"temporary-topic":       func(s *session) string { return s.receiver(s.temporary("temporary-topic")).address },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := standalone(t, section("broker", attributes{"name": "broker", "maxMemory": maxMemory}),
				topicSection("news"), section("topicTemplate", attributes{"prefix": "events"}))
			start(r)
			awaitTopic(t, r.clients, "news")
			owner := r.connect(t)
			producer := r.connect(t).sender(named, create(owner))
			manager, message := r.agent(t), delayed(strings.Repeat("x", messageSize), hour)
			var inFlight []*delivery
			if name == "temporary-queue" {
				var last outcome
				for range 2 * maxMemory / messageSize {
					if last = producer.send(message).outcome(); last.code != amqp.CodeAccepted {
						break
					}
				}
				if !last.rejectedWith(amqp.ErrCondResourceLimitExceeded) || !strings.Contains(last.err.Description, "maxMemory") {
					t.Fatalf("the last outcome is %v, want a rejection that names maxMemory", last)
				}
			} else {
				rig.Eventually(t, patience, func() bool {
					for len(inFlight) < maxMemory/2/messageSize*9/10 && locked(producer.conn, producer.credit) > 0 { // nearly the user's quota
						inFlight = append(inFlight, producer.send(message))
					}
					topic, _ := manager.call("READ", "topic", strings.TrimPrefix(producer.address, "amqp:/"), nil)
					stopped, _ := topic.Get("flowStopped")
					return stopped == true
				}, func() string { return "the topic has not paused its publisher" })
			}
			manager.await("broker", "broker", attributes{"memoryUsed": atMost(maxMemory)})
			owner.conn.close()
			if name != "temporary-topic" { // which ends with its owner
				for _, d := range inFlight {
					d.expectOutcome(amqp.CodeAccepted)
				}
			}
			manager.await("broker", "broker", attributes{"memoryUsed": atMost(messageSize)})
		})
	}
}

// One message for many subscriptions must not take the broker beyond its memory limit, which would shut out all other users.
func TestMemoryLimitCountsAllCopiesOfAMessage(t *testing.T) {
	t.Parallel()
	const maxMemory = 8 << 20
	r := standalone(t, section("broker", attributes{"name": "broker", "maxMemory": maxMemory}), topicSection("news"))
	start(r)
	awaitTopic(t, r.clients, "news")
	s := r.connect(t)
	for range 20 {
		s.receiver("news", subscriber).expectAttached()
	}
	publisher, manager := s.sender(named, "news"), r.agent(t)
	if got := publisher.send(text(largeBody(1 << 20))).outcome(); !got.rejectedWith(amqp.ErrCondResourceLimitExceeded) {
		t.Errorf("the outcome is %v, want %s", got, amqp.ErrCondResourceLimitExceeded)
	}
	x := s.controller().declare()
	for range 10 {
		x.post(publisher, text(largeBody(100<<10)))
	}
	x.expectFailedCommit()
	manager.await("broker", "broker", attributes{"memoryUsed": atMost(200 << 10)})
	publisher.put(text(largeBody(100 << 10)))
	manager.awaitSubscriptions("news", attributes{"count": 20, "msgDepth": 20})
}

// The store keeps a payload once, but a replication log has it once for each subscription.
func TestMemoryLimitCountsReplicatedCopies(t *testing.T) {
	t.Parallel()
	r := standalone(t, section("broker", attributes{"name": "broker", "maxMemory": 8 << 20, "dataDir": t.TempDir()}),
		section("replicationSource", attributes{"name": "events"}),
		section("topic", attributes{"name": "replicated", "generateQueueEvents": 2}), topicSection("local"))
	start(r)
	awaitTopic(t, r.clients, "replicated")
	awaitTopic(t, r.clients, "local")
	s := r.connect(t)
	for n := range 20 {
		for _, topic := range []string{"replicated", "local"} {
			s.receiver(topic, durableSubscriber(fmt.Sprint(topic, n))).expectAttached()
		}
	}
	large, publisher := durable(largeBody(1<<20)), s.sender(named, "replicated")
	if got := publisher.send(large).outcome(); !got.rejectedWith(amqp.ErrCondResourceLimitExceeded) {
		t.Errorf("the outcome is %v, want %s", got, amqp.ErrCondResourceLimitExceeded)
	}
	x := s.controller().declare()
	x.post(publisher, large)
	x.expectFailedCommit()
	publisher.put(durable("small"))
	s.sender(named, "local").put(large)
}

func TestQueueQuotaLimitsSubscriptions(t *testing.T) {
	t.Parallel()
	const quota = 3
	host := interior(t, "A", section("broker", attributes{"name": "broker", "maxQueuesPerUser": quota}), topicSection("news"))
	access := interior(t, "B").join(host)
	start(host, access)
	awaitTopic(t, access.clients, "news")
	s := access.connect(t)
	for n := range quota {
		s.receiver("news", durableSubscriber(fmt.Sprint(n))).suspend()
	}
	expectCondition(s.receiver("news", subscriber).link, amqp.ErrCondResourceLimitExceeded)
	expectCondition(s.requestTemporary("temporary-queue").link, amqp.ErrCondResourceLimitExceeded)
	s.unsubscribe("0")
	s.receiver("news", subscriber).expectAttached()
}

func TestTemplateLimitsItsTopics(t *testing.T) {
	t.Parallel()
	host := interior(t, "A", section("topicTemplate", attributes{"prefix": "events", "maxTopics": 1}))
	start(host)
	s := host.connect(t)
	s.receiver("events.first", subscriber).expectAttached()
	if err := s.receiver("events.second", subscriber).expectRefusal(); !strings.Contains(err.Description, "maxTopics") {
		t.Errorf("the refusal does not name the setting: %v", err)
	}
}

// An unsubscribe that no broker has stored must not be confirmed.
func TestUnsubscribeFailsDuringAnOutage(t *testing.T) {
	t.Parallel()
	host := interior(t, "A", storeSection(t), topicSection("news"))
	access := interior(t, "B").join(host)
	start(host, access)
	awaitTopic(t, access.clients, "news")
	s := access.connect(t)
	publisher, r := s.sender(named, "news"), s.receiver("news", durableSubscriber("sub"))
	r.expectAttached()
	publisher.await("credit", func() bool { return publisher.credit() > 0 })
	host.process.Kill()
	publisher.await("the outage", func() bool { return publisher.credit() == 0 })
	r.detach()
	if r.peerDetach.Error == nil {
		t.Error("the unsubscribe was confirmed")
	}
}
