package topics

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

func expectCondition(l *Link, want amqp.Symbol) {
	l.T.Helper()
	if err := l.ExpectRefusal(); err.Condition != want {
		l.T.Errorf("%s for %q: refused with %v, want %s", l.Role, l.Address, err, want)
	}
}

// TestPolicyAppliesToTopics has a client that may use only the topic "open", and takes the client id of one that may use all.
func TestPolicyAppliesToTopics(t *testing.T) {
	t.Parallel()
	vhost := func(name, rights string) string {
		return Section("vhost", Attributes{"hostname": name, "allowUnknownUser": "yes", "groups": `{
        "$default": {"remoteHosts": "*", "allowAnonymousSender": true, ` + rights + `}
    }`})
	}
	policy := []string{
		Section("policy", Attributes{"enableVhostPolicy": "yes"}),
		vhost("$default", `"sources": "*", "targets": "*", "allowDynamicSource": true`),
		vhost("limited", `"sources": "open", "targets": "open"`),
	}
	host := Interior(t, "A", append(policy, StoreSection(t), TopicSection("open"), TopicSection("secret"))...)
	access := Interior(t, "B", policy...).Join(host)
	ports := map[string]int{
		"same-router":     host.Listen(Attributes{"policyVhost": "limited"}),
		"broker-listener": host.Listen(Attributes{"policyVhost": "limited", "role": "broker"}),
		"second-router":   access.Listen(Attributes{"policyVhost": "limited"}),
	}
	Start(host, access)
	AwaitTopic(t, access.Clients, "open")
	AwaitTopic(t, access.Clients, "secret")
	DialAs(t, host.Clients, "alice").Session().Receiver("secret", DurableSubscriber("sub")).Suspend()
	host.Connect(t).Sender(Named, "secret").Put(Durable("confidential"))
	queue := fmt.Sprint(host.Agent(t).Subscriptions("secret", "queue")[0]["queue"])

	for name, port := range ports {
		t.Run(name, func(t *testing.T) {
			s := DialAs(t, port, "alice").Session()
			allowed := s.Receiver("open", DurableSubscriber(name))
			s.Sender(Anonymous, "open").Put(Durable("public"))
			allowed.Fetch("public")
			allowed.Suspend()
			s.Unsubscribe(name)

			expectCondition(s.Receiver("secret", Subscriber).Link, amqp.ErrCondUnauthorizedAccess)
			expectCondition(s.Sender(Named, "secret").Link, amqp.ErrCondUnauthorizedAccess)
			s.Sender(Anonymous, "secret").Send(Durable("forged")).ExpectOutcome(amqp.CodeRejected)
			s.Receiver(queue).ExpectRefusal()
			s.FindSubscription("sub").ExpectRefusal()
			// Moving the subscription to an allowed topic would delete its messages.
			DialAs(t, port, "alice").Session().Receiver("open", DurableSubscriber("sub")).Conn.Close()
			host.Agent(t).AwaitSubscriptions("secret", Attributes{"count": 1, "consumerCount": 0, "msgDepth": 1})
		})
	}
}

// TestTenantsHaveTheirOwnSubscriptions uses the same topic, client id and subscription names in two tenants.
func TestTenantsHaveTheirOwnSubscriptions(t *testing.T) {
	t.Parallel()
	host := Interior(t, "A", StoreSection(t), TopicSection("acme/news"), TopicSection("globex/news"))
	access := Interior(t, "B").Join(host)
	ports := map[string]int{}
	for _, tenant := range []string{"acme", "globex"} {
		ports[tenant] = access.Listen(Attributes{"multiTenant": "yes", "policyVhost": tenant})
	}
	Start(host, access)
	connect := func(tenant string) *Session { return DialAs(t, ports[tenant], "app").Session() }
	subscriptions := []LinkOption{DurableSubscriber("sub"), SharedSubscriber("workers", true)}
	for tenant, port := range ports {
		AwaitTopic(t, port, "news")
		for _, subscription := range subscriptions {
			connect(tenant).Receiver("news", subscription).Suspend()
		}
	}
	for tenant := range ports {
		connect(tenant).Sender(Anonymous, "news").Put(Durable(tenant))
	}

	acme := connect("acme")
	acme.Unsubscribe("sub")
	acme.Unsubscribe("workers|global", Globally)
	expectCondition(acme.FindSubscription("sub").Link, amqp.ErrCondNotFound)
	host.Agent(t).AwaitSubscriptions("acme/news", Attributes{"count": 0})
	for _, subscription := range subscriptions {
		connect("globex").Receiver("news", subscription).ExpectOnly("globex")
	}
}

// TestMemoryLimitAppliesToClientsOfTopics fills each kind of destination that a client can create until the broker refuses, or
// for a subscription pauses the publisher.
func TestMemoryLimitAppliesToClientsOfTopics(t *testing.T) {
	t.Parallel()
	const maxMemory, messageSize = 8 << 20, 64 << 10
	// Each case returns the address to fill. Closing the connection must free the memory.
	for name, create := range map[string]func(*Session) string{
		"subscription":          func(s *Session) string { return s.Receiver("news", Subscriber).Address },
		"template-subscription": func(s *Session) string { return s.Receiver("events.a", Subscriber).Address },
		"temporary-queue":       func(s *Session) string { return s.Temporary("temporary-queue") },
		"temporary-topic":       func(s *Session) string { return s.Receiver(s.Temporary("temporary-topic")).Address },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := Standalone(t, Section("broker", Attributes{"name": "broker", "maxMemory": maxMemory}),
				TopicSection("news"), Section("topicTemplate", Attributes{"prefix": "events"}))
			Start(r)
			AwaitTopic(t, r.Clients, "news")
			owner := r.Connect(t)
			producer := r.Connect(t).Sender(Named, create(owner))
			manager, message := r.Agent(t), Delayed(strings.Repeat("x", messageSize), Hour)
			var inFlight []*Delivery
			if name == "temporary-queue" {
				var last Outcome
				for range 2 * maxMemory / messageSize {
					if last = producer.Send(message).Outcome(); last.Code != amqp.CodeAccepted {
						break
					}
				}
				if !last.RejectedWith(amqp.ErrCondResourceLimitExceeded) || !strings.Contains(last.Err.Description, "maxMemory") {
					t.Fatalf("the last outcome is %v, want a rejection that names maxMemory", last)
				}
			} else {
				rig.Eventually(t, Patience, func() bool {
					for len(inFlight) < maxMemory/2/messageSize*9/10 && Locked(producer.Conn, producer.Credit) > 0 { // nearly the user's quota
						inFlight = append(inFlight, producer.Send(message))
					}
					topic, _ := manager.Call("READ", "topic", strings.TrimPrefix(producer.Address, "amqp:/"), nil)
					stopped, _ := topic.Get("flowStopped")
					return stopped == true
				}, func() string { return "the topic has not paused its publisher" })
			}
			manager.Await("broker", "broker", Attributes{"memoryUsed": AtMost(maxMemory)})
			owner.Conn.Close()
			if name != "temporary-topic" { // which ends with its owner
				for _, d := range inFlight {
					d.ExpectOutcome(amqp.CodeAccepted)
				}
			}
			manager.Await("broker", "broker", Attributes{"memoryUsed": AtMost(messageSize)})
		})
	}
}

// One message for many subscriptions must not take the broker beyond its memory limit, which would shut out all other users.
func TestMemoryLimitCountsAllCopiesOfAMessage(t *testing.T) {
	t.Parallel()
	const maxMemory = 8 << 20
	r := Standalone(t, Section("broker", Attributes{"name": "broker", "maxMemory": maxMemory}), TopicSection("news"))
	Start(r)
	AwaitTopic(t, r.Clients, "news")
	s := r.Connect(t)
	for range 20 {
		s.Receiver("news", Subscriber).ExpectAttached()
	}
	publisher, manager := s.Sender(Named, "news"), r.Agent(t)
	if got := publisher.Send(Text(LargeBody(1 << 20))).Outcome(); !got.RejectedWith(amqp.ErrCondResourceLimitExceeded) {
		t.Errorf("the outcome is %v, want %s", got, amqp.ErrCondResourceLimitExceeded)
	}
	x := s.Controller().Declare()
	for range 10 {
		x.Post(publisher, Text(LargeBody(100<<10)))
	}
	x.ExpectFailedCommit()
	manager.Await("broker", "broker", Attributes{"memoryUsed": AtMost(200 << 10)})
	publisher.Put(Text(LargeBody(100 << 10)))
	manager.AwaitSubscriptions("news", Attributes{"count": 20, "msgDepth": 20})
}

// The store keeps a payload once, but a replication log has it once for each subscription.
func TestMemoryLimitCountsReplicatedCopies(t *testing.T) {
	t.Parallel()
	r := Standalone(t, Section("broker", Attributes{"name": "broker", "maxMemory": 8 << 20, "dataDir": t.TempDir()}),
		Section("replicationSource", Attributes{"name": "events"}),
		Section("topic", Attributes{"name": "replicated", "generateQueueEvents": 2}), TopicSection("local"))
	Start(r)
	AwaitTopic(t, r.Clients, "replicated")
	AwaitTopic(t, r.Clients, "local")
	s := r.Connect(t)
	for n := range 20 {
		for _, topic := range []string{"replicated", "local"} {
			s.Receiver(topic, DurableSubscriber(fmt.Sprint(topic, n))).ExpectAttached()
		}
	}
	large, publisher := Durable(LargeBody(1<<20)), s.Sender(Named, "replicated")
	if got := publisher.Send(large).Outcome(); !got.RejectedWith(amqp.ErrCondResourceLimitExceeded) {
		t.Errorf("the outcome is %v, want %s", got, amqp.ErrCondResourceLimitExceeded)
	}
	x := s.Controller().Declare()
	x.Post(publisher, large)
	x.ExpectFailedCommit()
	publisher.Put(Durable("small"))
	s.Sender(Named, "local").Put(large)
}

func TestQueueQuotaLimitsSubscriptions(t *testing.T) {
	t.Parallel()
	const quota = 3
	host := Interior(t, "A", Section("broker", Attributes{"name": "broker", "maxQueuesPerUser": quota}), TopicSection("news"))
	access := Interior(t, "B").Join(host)
	Start(host, access)
	AwaitTopic(t, access.Clients, "news")
	s := access.Connect(t)
	for n := range quota {
		s.Receiver("news", DurableSubscriber(fmt.Sprint(n))).Suspend()
	}
	expectCondition(s.Receiver("news", Subscriber).Link, amqp.ErrCondResourceLimitExceeded)
	expectCondition(s.RequestTemporary("temporary-queue").Link, amqp.ErrCondResourceLimitExceeded)
	s.Unsubscribe("0")
	s.Receiver("news", Subscriber).ExpectAttached()
}

func TestTemplateLimitsItsTopics(t *testing.T) {
	t.Parallel()
	host := Interior(t, "A", Section("topicTemplate", Attributes{"prefix": "events", "maxTopics": 1}))
	Start(host)
	s := host.Connect(t)
	s.Receiver("events.first", Subscriber).ExpectAttached()
	if err := s.Receiver("events.second", Subscriber).ExpectRefusal(); !strings.Contains(err.Description, "maxTopics") {
		t.Errorf("the refusal does not name the setting: %v", err)
	}
}

// An unsubscribe that no broker has stored must not be confirmed.
func TestUnsubscribeFailsDuringAnOutage(t *testing.T) {
	t.Parallel()
	host := Interior(t, "A", StoreSection(t), TopicSection("news"))
	access := Interior(t, "B").Join(host)
	Start(host, access)
	AwaitTopic(t, access.Clients, "news")
	s := access.Connect(t)
	publisher, r := s.Sender(Named, "news"), s.Receiver("news", DurableSubscriber("sub"))
	r.ExpectAttached()
	publisher.Await("credit", func() bool { return publisher.Credit() > 0 })
	host.Process.Kill()
	publisher.Await("the outage", func() bool { return publisher.Credit() == 0 })
	r.Detach()
	if r.PeerDetach.Error == nil {
		t.Error("the unsubscribe was confirmed")
	}
}
