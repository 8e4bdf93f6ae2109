package network

import (
	"fmt"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// rowOf returns the management row of the named entity.
func rowOf(n *testnet.Network, id, entityType, name string) map[string]any {
	n.T.Helper()
	for _, row := range n.Query(id, entityType) {
		if row["name"] == name {
			return row
		}
	}
	return nil
}

// waitKey waits until a router counts the given number of remote destinations for an address key.
func waitKey(n *testnet.Network, id, key string, remote int64) {
	n.T.Helper()
	var got any
	rig.Eventually(n.T, testnet.Patience, func() bool {
		got = rowOf(n, id, "router.address", key)["remoteCount"]
		return got != nil && rig.Number(got) == remote
	}, func() string { return fmt.Sprintf("router %s counts %v remote destinations of %s", id, got, key) })
}

// A message without any consumer goes to the fallback destination at another router, returns once a consumer attaches, and is
// counted at the router that redirected it (RT F42 to F45, A16; 7 point 38).
func TestFallbackOverTheNetwork(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A", testnet.Options{Conf: "address {\n    prefix: dest\n    distribution: closest\n    enableFallback: yes\n}\n"})
	a := n.GoClient(t, "A")
	store := &testnet.Consumer{G: a, At: "A", R: a.Receiver(a.Session(), "dest.q", &goamqp.ReceiverOptions{Credit: 200, SourceCapabilities: []string{"qd.fallback"}})}
	waitKey(n, "B", "MFdest.q", 1)
	p := n.Producer(t, "B", "dest.q")
	receipt := p.Send(goamqp.NewMessage([]byte("stored")))
	if got := string(store.Take().GetData()); got != "stored" {
		t.Fatalf("the fallback got %q", got)
	}
	if got := p.Outcome(receipt); got != "accepted" {
		t.Errorf("stored: %s", got)
	}
	wantRow := func(id, entityType, name string, want map[string]int64) {
		t.Helper()
		row := rowOf(n, id, entityType, name)
		for attribute, value := range want {
			if got := row[attribute]; got == nil || rig.Number(got) != value {
				t.Errorf("%s of %s at %s is %v, want %d", attribute, name, id, got, value)
			}
		}
	}
	wantRow("B", "router.address", "M0dest.q", map[string]int64{"deliveriesRedirectedToFallback": 1, "deliveriesIngress": 1, "deliveriesTransit": 0})
	wantRow("B", "router.address", "MFdest.q", map[string]int64{"deliveriesRedirectedToFallback": 0, "deliveriesIngress": 0, "deliveriesTransit": 1})
	wantRow("A", "router.address", "MFdest.q", map[string]int64{"deliveriesIngress": 0, "deliveriesEgress": 0, "subscriberCount": 1})

	direct := n.Consumer(t, "B", "dest.q")
	n.WaitAddress("A", "dest.q", 0, 1)
	back, err := a.Session().NewSender(a.Ctx, "dest.q", &goamqp.SenderOptions{TargetCapabilities: []string{"qd.fallback"}})
	a.Must(err)
	receipt, err = back.SendWithReceipt(a.Ctx, goamqp.NewMessage([]byte("back")), nil)
	a.Must(err)
	if got := string(direct.Take().GetData()); got != "back" {
		t.Errorf("the consumer got %q", got)
	}
	if _, got := a.OutcomeOf(receipt); got != "accepted" {
		t.Errorf("back: %s", got)
	}
	receipt = p.Send(goamqp.NewMessage([]byte("direct")))
	if got := string(direct.Take().GetData()); got != "direct" {
		t.Errorf("the consumer got %q", got)
	}
	if got := p.Outcome(receipt); got != "accepted" {
		t.Errorf("direct: %s", got)
	}
	direct.Close()
	n.WaitAddress("A", "dest.q", 0, 0)
	receipt, err = back.SendWithReceipt(a.Ctx, goamqp.NewMessage([]byte("nobody")), nil) // never redirected to the fallback that it came from
	a.Must(err)
	if _, got := a.OutcomeOf(receipt); got != "released" {
		t.Errorf("a message from the fallback without a consumer has the outcome %s, want released", got)
	}
	receipt = p.Send(goamqp.NewMessage([]byte("stored again")))
	if got := string(store.Take().GetData()); got != "stored again" {
		t.Errorf("the fallback got %q", got)
	}
	if got := p.Outcome(receipt); got != "accepted" {
		t.Errorf("stored again: %s", got)
	}
	wantRow("A", "router.address", "M0dest.q", map[string]int64{"deliveriesIngress": 0, "deliveriesTransit": 1})
	wantRow("B", "router.address", "M0dest.q", map[string]int64{"deliveriesRedirectedToFallback": 2, "deliveriesIngress": 3, "deliveriesEgress": 2})
}

// Senders at any router reach an exchange, and its bindings reach consumers at any router (RT X1 to X7; 7 point 47). Management
// requests can delete and change it.
func TestExchangeOverTheNetwork(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A", testnet.Options{
		Conf: "address {\n    prefix: many\n    distribution: multicast\n}\n",
		PerRouter: map[string]string{"A": `exchange {
    name: ex
    address: news
    alternateAddress: rest
}
binding {
    name: b1
    exchangeName: ex
    bindingKey: a.*
    nextHopAddress: one
}
binding {
    name: b2
    exchangeName: ex
    bindingKey: a.b
    nextHopAddress: one
}
binding {
    exchangeName: ex
    bindingKey: a.#
    nextHopAddress: many.x
}
`}})
	waitKey(n, "B", "M0news", 1)
	one, here, there := n.Consumer(t, "B", "one"), n.Consumer(t, "A", "many.x"), n.Consumer(t, "B", "many.x")
	n.WaitAddress("A", "one", 0, 1)
	n.WaitAddress("A", "many.x", 1, 1)
	p := n.Producer(t, "B", "news")
	// The sender gets its outcome once the consumers have accepted their copies.
	send := func(subject, want string, consumers ...*testnet.Consumer) {
		t.Helper()
		m := goamqp.NewMessage([]byte(subject))
		m.Properties = &goamqp.MessageProperties{Subject: &subject}
		receipt := p.Send(m)
		for _, c := range consumers {
			if m := c.Take(); string(m.GetData()) != subject {
				t.Errorf("at %s: %q, want %q", c.At, m.GetData(), subject)
			}
		}
		if got := p.Outcome(receipt); got != want {
			t.Errorf("%s: %s, want %s", subject, got, want)
		}
	}
	send("a.b", "accepted", one, here, there)
	send("nothing", "released")
	send("a", "accepted", here, there)
	want := func(entityType, name string, counts map[string]int64) {
		t.Helper()
		row := rowOf(n, "A", entityType, name)
		for attribute, value := range counts {
			if row[attribute] == nil || rig.Number(row[attribute]) != value {
				t.Errorf("%s of %s is %v, want %d", attribute, name, row[attribute], value)
			}
		}
	}
	want("router.config.exchange", "ex", map[string]int64{"bindingCount": 3, "receivedCount": 3, "forwardedCount": 2, "droppedCount": 1, "divertedCount": 0})
	want("router.config.binding", "b1", map[string]int64{"matchedCount": 1})
	want("router.config.binding", "b2", map[string]int64{"matchedCount": 1})
	want("router.config.binding", "binding/2", map[string]int64{"matchedCount": 2})

	rest := n.Consumer(t, "A", "rest")
	send("nothing", "accepted", rest)
	direct := n.Consumer(t, "A", "news") // at B, this consumer would be the closer one
	n.WaitAddress("A", "news", 1, 0)
	send("a.c", "accepted", one, here, there, direct)
	want("router.config.exchange", "ex", map[string]int64{"receivedCount": 5, "forwardedCount": 4, "droppedCount": 1, "divertedCount": 1})
}
