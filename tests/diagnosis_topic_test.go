package tests

import (
	"strings"
	"testing"

	"github.com/Azure/go-amqp"
)

func topicSection(attributes ...string) string {
	return confSection("topic", append([]string{"name: q"}, attributes...)...)
}

var durableAudit = amqp.ReceiverOptions{
	Name: "audit", Credit: -1, SourceDurability: amqp.DurabilityUnsettledState, SourceExpiryPolicy: amqp.ExpiryPolicyNever,
}

// publishToAbsentSubscriber creates a durable subscription at router B, disconnects its client, and sends 20 messages.
func publishToAbsentSubscriber(s faultScene) {
	s.t.Helper()
	conn, err := amqp.Dial(s.t.Context(), s.url("B"), &amqp.ConnOptions{ContainerID: "worker"})
	if err != nil {
		s.t.Fatal(err)
	}
	defer conn.Close()
	session, err := conn.NewSession(s.t.Context(), nil)
	if err == nil {
		_, err = session.NewReceiver(s.t.Context(), "q", &durableAudit)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	sendOnly(nil)(s)
}

var topicFaults = []faultCase{
	{name: "topic without subscriptions", atB: topicSection(), provoke: sendOnly(nil), why: "The topic q has no subscription"},
	{name: "absent subscriber blocks publishers", atB: topicSection("maxCount: 10"), provoke: publishToAbsentSubscriber,
		why: "The subscription audit of client worker is full…paused…no consumer", doctor: "FAIL…The subscription audit of client worker is full"},
	{name: "absent subscriber misses messages", atB: topicSection("maxCount: 5", "slowSubscriberPolicy: drop"), provoke: publishToAbsentSubscriber,
		why: "The subscription audit of client worker is full…has missed 15 messages"},
	{name: "selector at a multicast address",
		atA: confSection("address", "prefix: q", "distribution: multicast"), atB: confSection("address", "prefix: q", "distribution: multicast"),
		provoke: sendAndConsume(redOnly, acceptMessage),
		why:     "Consumer worker…(selector) that has no effect", doctor: "FAIL…Consumer worker…(selector) that has no effect"},
	{name: "durable subscription at a plain address", provoke: func(s faultScene) { s.consume("B", "q", durableAudit, nil) },
		why: "Consumer worker…(durable subscription) that has no effect", doctor: "FAIL…Consumer worker…(durable subscription)"},
}

func TestQdstatShowsTopicsAndSubscriptions(t *testing.T) {
	t.Parallel()
	s := faultScene{newNetwork(t, "A-B", netOptions{perRouter: map[string]string{"B": topicSection()}})}
	publishToAbsentSubscriber(s)
	s.waitFirstLine("A", "The subscription audit of client worker has no consumer; it holds 20 messages", "--why", "q")
	s.waitHealthy("A")
	for report, row := range map[string]string{"--topics": "q broker 1 1 20 20 block no", "--subscriptions": "q worker audit yes no 0 20 "} {
		if out, _ := s.runQdstat("A", "-r", "B", report); !strings.Contains(strings.Join(strings.Fields(out), " "), row) {
			t.Errorf("%s has no row %q:\n%s", report, row, out)
		}
	}
}
