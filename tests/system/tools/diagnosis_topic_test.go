package tools

import (
	"strings"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/testnet"
)

func topicSection(attributes ...string) string {
	return testnet.ConfSection("topic", append([]string{"name: q"}, attributes...)...)
}

var durableAudit = amqp.ReceiverOptions{
	Name: "audit", Credit: -1, SourceDurability: amqp.DurabilityUnsettledState, SourceExpiryPolicy: amqp.ExpiryPolicyNever,
}

// publishToAbsentSubscriber creates a durable subscription at router B, disconnects its client, and sends 20 messages.
func publishToAbsentSubscriber(s faultScene) {
	s.T.Helper()
	conn, err := amqp.Dial(s.T.Context(), s.URL("B"), &amqp.ConnOptions{ContainerID: "worker"})
	if err != nil {
		s.T.Fatal(err)
	}
	defer conn.Close()
	session, err := conn.NewSession(s.T.Context(), nil)
	if err == nil {
		_, err = session.NewReceiver(s.T.Context(), "q", &durableAudit)
	}
	if err != nil {
		s.T.Fatal(err)
	}
	sendOnly(nil)(s)
}

var topicFaults = []faultCase{
	{name: "topic without subscriptions", atB: topicSection(), provoke: sendOnly(nil), why: "The topic q has no subscription"},
	{name: "absent subscriber blocks publishers", atB: topicSection("maxCount: 10"), provoke: publishToAbsentSubscriber,
		why: "The subscription audit of client worker is full…paused…no consumer", doctor: "FAIL…The subscription audit of client worker is full"},
	{name: "absent subscriber misses messages", atB: topicSection("maxCount: 5", "slowSubscriberPolicy: drop"), provoke: publishToAbsentSubscriber,
		why: "The subscription audit of client worker is full…has missed 15 messages"},
	{name: "topic is not routed", atB: topicSection("waypoint: no"), provoke: func(s faultScene) { s.send("q", 1, nil) },
		why: "The topic q has waypoint: no", doctor: "FAIL…The topic q has waypoint: no"},
	{name: "topic's router is lost", atB: topicSection(), provoke: func(s faultScene) {
		sendOnly(nil)(s)
		s.Stop("B")
	}, why: "The topic q is unavailable", doctor: "FAIL…Router B is unreachable"},
	{name: "selector at a multicast address",
		atA: testnet.ConfSection("address", "prefix: q", "distribution: multicast"), atB: testnet.ConfSection("address", "prefix: q", "distribution: multicast"),
		provoke: refusedConsumer(redOnly),
		why:     "worker…a selector needs one…add a topic section", doctor: "FAIL…Link of worker…refused…a selector needs one"},
	{name: "durable subscription at a plain address", provoke: refusedConsumer(durableAudit),
		why: "worker…a durable subscription needs one…add a topic section", doctor: "FAIL…Link of worker…refused…a durable subscription needs one"},
}

// refusedConsumer returns a fault in which router B refuses the attach of a consumer.
func refusedConsumer(o amqp.ReceiverOptions) func(faultScene) {
	return func(s faultScene) {
		session, ctx := s.session("B", "worker")
		if _, err := session.NewReceiver(ctx, "q", &o); err == nil {
			s.T.Fatal("the consumer was not refused")
		}
	}
}

// A second consumer of an exclusive subscription is refused. The topic works all the same.
func TestRefusedConsumerDoesNotBlockATopic(t *testing.T) {
	t.Parallel()
	s := faultScene{testnet.New(t, "A-B", testnet.Options{PerRouter: map[string]string{"B": topicSection()}})}
	s.waitQueueKnown()
	s.consume("B", "q", durableAudit, nil)
	changed := durableAudit
	changed.Filters = redOnly.Filters // the same request would take the subscription over
	for _, id := range []string{"A", "B"} {
		session, ctx := s.session(id, "worker")
		if _, err := session.NewReceiver(ctx, "q", &changed); err == nil {
			t.Fatalf("router %s accepted a second consumer", id)
		}
		for _, a := range s.Query(id, "router.address", "name", "blockedReason") {
			if a["blockedReason"] != nil {
				t.Errorf("router %s reports %v", id, a)
			}
		}
	}
	if out := s.WaitHealthy("A"); strings.Contains(out, "is blocked:") || !hasAll(out, []string{"warn", "resource-locked"}) {
		t.Errorf("--doctor prints\n%s\nwant only a warning about the refusal", out)
	}
	if out := waitFirstLine(s.Network, "A", "delivery is not blocked", "--why", "q"); !hasAll(out, []string{"Also: Link of worker", "resource-locked"}) {
		t.Errorf("--why does not mention the refusal:\n%s", out)
	}
}

func TestQdstatShowsTopicsAndSubscriptions(t *testing.T) {
	t.Parallel()
	s := faultScene{testnet.New(t, "A-B", testnet.Options{PerRouter: map[string]string{"B": topicSection()}})}
	publishToAbsentSubscriber(s)
	waitFirstLine(s.Network, "A", "The subscription audit of client worker has no consumer; it holds 20 messages", "--why", "q")
	s.WaitHealthy("A")
	for report, row := range map[string]string{"--topics": "q broker 1 1 20 20 block no", "--subscriptions": "q worker audit yes no 0 20 "} {
		if out, _ := s.RunQdstat("A", "-r", "B", report); !strings.Contains(strings.Join(strings.Fields(out), " "), row) {
			t.Errorf("%s has no row %q:\n%s", report, row, out)
		}
	}
}
