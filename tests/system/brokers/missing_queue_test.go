package brokers

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// queueAutoLinks returns the guide's configuration of queue.first and queue.second, whose addresses at the broker start with
// before. Unless out is set, the second queue has no outgoing autolink.
func queueAutoLinks(before string, out bool) string {
	text := "address {\n    prefix: queue\n    waypoint: yes\n}\n"
	for _, queue := range []string{"queue.first", "queue.second"} {
		for _, direction := range []string{"in", "out"} {
			if queue == "queue.second" && direction == "out" && !out {
				continue
			}
			text += fmt.Sprintf("autoLink {\n    address: %s\n    externalAddress: %s%s\n    connection: BROKER\n    direction: %s\n}\n",
				queue, before, queue, direction)
		}
	}
	return text
}

// wantAutoLinks waits until qdstat --autolinks shows these rows, which omit the link's identity.
func wantAutoLinks(t *testing.T, r *rig.Router, want ...string) {
	t.Helper()
	var out string
	rig.Eventually(t, testnet.Patience, func() bool {
		out = r.Qdstat(t, "--autolinks")
		rows := testnet.RowsWith(out, "queue.first")
		rows = append(rows, testnet.RowsWith(out, "queue.second")...)
		for i, row := range rows {
			cells := strings.Fields(row)
			if len(cells) > 4 && cells[4][0] >= '0' && cells[4][0] <= '9' {
				cells = slices.Delete(cells, 4, 5)
			}
			rows[i] = strings.Join(cells, " ")
		}
		slices.Sort(rows)
		return slices.Equal(rows, want)
	}, func() string { return fmt.Sprintf("qdstat says\n%s\nwant\n%s", out, strings.Join(want, "\n")) })
}

// passThroughQueue sends a message to an address and receives it. The receiver attaches first: if RabbitMQ 3.10 delivered on old
// credit without a consumer, the router would drain the link, and RabbitMQ would end the session.
func passThroughQueue(t *testing.T, r *rig.Router, address string) {
	t.Helper()
	s, ctx := rig.Dial(t, r.URL(t), nil)
	receiver, err := s.NewReceiver(ctx, address, &goamqp.ReceiverOptions{Credit: 1})
	if err != nil {
		t.Fatal(err)
	}
	sender, err := s.NewSender(ctx, address, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := sender.Send(ctx, testnet.TextMessage("through "+address), nil); err != nil {
		t.Fatalf("send to %s: %v", address, err)
	}
	m, err := receiver.Receive(ctx, nil)
	if err != nil {
		t.Fatalf("receive from %s: %v", address, err)
	}
	if m.Value != "through "+address {
		t.Errorf("received %v from %s", m.Value, address)
	}
	if err := receiver.AcceptMessage(ctx, m); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(ctx); err != nil {
		t.Fatal(err)
	}
}

// The guide's second queue does not exist. Its autolinks show "failed" with the reason, and become active when the queue is created
// (RT A4, A5, A18; MG 13.10).
func TestMissingQueue(t *testing.T) {
	t.Parallel()
	b := rig.StartBroker(t, "queue.first")
	r := rig.Start(t, rig.Config{Extra: testnet.BrokerConnector("BROKER", fmt.Sprint(b.Port())) + queueAutoLinks("", true)})
	wantAutoLinks(t, r,
		"queue.first in 1 queue.first active",
		"queue.first out 0 queue.first active",
		`queue.second in 1 queue.second failed there is no queue "queue.second"`,
		`queue.second out 0 queue.second failed there is no queue "queue.second"`)
	passThroughQueue(t, r, "queue.first")
	b.Add(t, "queue.second")
	wantAutoLinks(t, r,
		"queue.first in 1 queue.first active",
		"queue.first out 0 queue.first active",
		`queue.second in 1 queue.second active there is no queue "queue.second"`, // RT A6
		`queue.second out 0 queue.second active there is no queue "queue.second"`)
	passThroughQueue(t, r, "queue.second")
}

// RabbitMQ 3.10 ends the session of a receiver on a missing queue, and with it every autolink of the connection. The other
// autolinks retry once; afterwards the router attaches to the missing queue in a separate session, so they stay up. The failed
// autolink shows RabbitMQ's error, and becomes active when the queue is created.
//
// RabbitMQ also ends the session in reply to a drain, so the router does not send it a second one.
func TestSessionsEndedByRabbit(t *testing.T) {
	t.Parallel()
	rabbit := rig.StartRabbit(t, "queue.first")
	r := rig.Start(t, rig.Config{Extra: rabbitConnector("BROKER", rabbit) + queueAutoLinks("/amq/queue/", false) +
		"log {\n    module: ROUTER_CORE\n    enable: info+\n}\n"})
	const said = "NOT_FOUND - no queue 'queue.second' in vhost '/'"
	second := func() (row map[string]any) {
		for _, row := range r.Query(t, "router.config.autoLink", "address", "operStatus", "lastError") {
			if row["address"] == "queue.second" {
				return row
			}
		}
		t.Fatal("no autolink of queue.second")
		return nil
	}
	var row map[string]any
	rig.Eventually(t, testnet.Patience, func() bool {
		row = second()
		return row["operStatus"] == "failed" && strings.Contains(fmt.Sprint(row["lastError"]), said)
	}, func() string { return fmt.Sprintf("the autolink is %v", row) })
	links := func() (ids []string) {
		for _, row := range r.Query(t, "router.link", "identity", "owningAddr", "linkDir") {
			// Clients use the other phase of each direction.
			if at := fmt.Sprint(row["linkDir"], " ", row["owningAddr"]); at == "in M1queue.first" || at == "out M0queue.first" {
				ids = append(ids, fmt.Sprint(row["linkDir"], " ", row["identity"]))
			}
		}
		slices.Sort(ids)
		return ids
	}
	rig.Eventually(t, testnet.Patience, func() bool { return len(links()) == 2 }, func() string { return fmt.Sprintf("links %q", links()) })
	before := links()
	failures := func() (n int) {
		for _, line := range r.Log() {
			if strings.Contains(line, "Auto Link Activation Failed") {
				n++
			}
		}
		return n
	}
	// Later attempts fail without affecting the other autolinks.
	at := failures()
	rig.Eventually(t, testnet.Patience, func() bool { return failures() >= at+3 }, func() string { return "the autolink is not tried again" })
	if now := links(); !slices.Equal(now, before) {
		t.Errorf("the links of queue.first are %q, and were %q", now, before)
	}
	passThroughQueue(t, r, "queue.first")
	rabbit.AddQueue(t, "queue.second", false)
	rig.Eventually(t, testnet.Patience, func() bool { return second()["operStatus"] == "active" }, func() string { return fmt.Sprintf("the autolink is %v", second()) })
	passThroughQueue(t, r, "queue.first")

	released := func() int64 { return rig.Number(r.Query(t, "router", "releasedDeliveries")[0]["releasedDeliveries"]) }
	connection := func() string {
		for _, row := range r.Query(t, "connection", "identity", "role") {
			if row["role"] == "route-container" {
				return fmt.Sprint(row["identity"])
			}
		}
		return ""
	}
	// A message that arrives after the last consumer has left is released, and the router drains the link (RT E47). RabbitMQ ends
	// the session in reply, so the router stops draining on that connection, and in the next round the links stay up. If the release
	// crosses the end of the session, RabbitMQ drops the connection instead, and the new one starts over.
	for round, sessionEnded := 0, false; ; round++ {
		if round == 5 && !sessionEnded {
			t.Fatal("RabbitMQ has dropped the connection in every round")
		}
		var before []string
		rig.Eventually(t, testnet.Patience, func() bool { before = links(); return len(before) == 2 }, func() string { return fmt.Sprintf("links %q", before) })
		const messages = 5
		was, drainedOn := released(), connection()
		rig.SendAccepted(t, r.URL(t), "queue.first", messages)
		testnet.WaitUntil(t, "a released message", func() bool { return released() > was })
		if !sessionEnded {
			testnet.WaitUntil(t, "the end of the drained link", func() bool { return !slices.Equal(links(), before) })
		}
		s, ctx := rig.Dial(t, r.URL(t), nil)
		receiver, err := s.NewReceiver(ctx, "queue.first", &goamqp.ReceiverOptions{Credit: 2 * messages})
		if err != nil {
			t.Fatal(err)
		}
		got := map[any]bool{}
		receive := func() {
			m, err := receiver.Receive(ctx, nil)
			if err != nil {
				t.Fatalf("round %d, after %v: %v", round, got, err)
			}
			got[m.Value] = true
			if err := receiver.AcceptMessage(ctx, m); err != nil {
				t.Fatal(err)
			}
		}
		for len(got) < messages {
			receive()
		}
		sender, err := s.NewSender(ctx, "queue.first", nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := sender.Send(ctx, testnet.TextMessage("last"), nil); err != nil { // after the duplicates of messages that were sent again
			t.Fatal(err)
		}
		for !got["last"] {
			receive()
		}
		if err := s.Close(ctx); err != nil {
			t.Fatal(err)
		}
		if sessionEnded {
			if now := links(); !slices.Equal(now, before) {
				t.Errorf("the links are %q, and were %q", now, before)
			}
			return
		}
		sessionEnded = connection() == drainedOn
	}
}

// rabbitConnector returns the configuration of a connector to RabbitMQ.
func rabbitConnector(name string, r *rig.Rabbit) string {
	return fmt.Sprintf("sslProfile {\n    name: rabbit\n    caCertFile: %s\n}\n"+
		"connector {\n    name: %s\n    role: route-container\n    host: 127.0.0.1\n    port: %d\n    sslProfile: rabbit\n"+
		"    saslMechanisms: PLAIN\n    saslUsername: %s\n    saslPassword: pass:%s\n}\n", r.CA(), name, r.TLSPort(), rig.RabbitUser, rig.RabbitPassword)
}
