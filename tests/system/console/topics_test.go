package console

import (
	"fmt"
	"testing"

	"github.com/Azure/go-amqp"
	"github.com/chromedp/chromedp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// The console lists and deletes subscriptions, and shows and replays dead letters, at another router than its own.
func TestConsoleSubscriptionsAndDeadLetters(t *testing.T) {
	t.Parallel()
	n := testnet.New(t, "B-A", testnet.Options{Processes: true, RouterAttrs: patientRouter, PerRouter: map[string]string{
		"A": consoleListener,
		"B": "topic {\n    name: prices\n}\nqueue {\n    name: jobs\n    deadLetterAddress: dead\n}\nqueue {\n    name: dead\n}\n",
	}})
	session, ctx := rig.Dial(t, n.URL("B"), &amqp.ConnOptions{ContainerID: "shop"})
	_, err := session.NewReceiver(ctx, "prices", &amqp.ReceiverOptions{
		Name: "cheap", Credit: -1, SourceDurability: amqp.DurabilityUnsettledState, SourceExpiryPolicy: amqp.ExpiryPolicyNever,
		Filters: []amqp.LinkFilter{amqp.NewSelectorFilter("price < 10")},
	})
	if err != nil {
		t.Fatal(err)
	}
	rig.SendAccepted(t, n.URL("B"), "jobs", 1)
	worker := attachReceiver(n, "B", "worker", "jobs", 1)
	m, err := worker.Receive(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := worker.RejectMessage(ctx, m, &amqp.Error{Condition: "app:bad-job", Description: "no paint"}); err != nil {
		t.Fatal(err)
	}

	c := openConsole(t, fmt.Sprintf("127.0.0.1:%d", n.Nodes["A"].Proc.Port(t, "web")))
	c.open("subscriptions")
	c.waitIn("tbody tr", "cheap prices B active", "shop durable price < 10")
	c.checkFits()
	c.clickRow("cheap")
	c.click("Show its queue")
	c.waitIn(".clients", "1 consumer", "shop B")
	c.click("Publish")
	c.click("Add application property")
	for name, value := range map[string]string{"body": "a bargain", "propertyName": "price", "propertyType": "int", "propertyValue": "5"} {
		c.fill(name, value)
	}
	c.click("Publish message")
	c.waitText("The message was accepted")
	c.click("Messages")
	c.waitIn(".message", "a bargain")
	if err := session.Close(t.Context()); err != nil { // ctx may have expired while the browser worked
		t.Fatal(err)
	}
	c.open("subscriptions")
	c.waitIn("tbody tr", "cheap prices B offline 1")
	if err := chromedp.Do(c.ctx, chromedp.EmulateViewport(390, 300)); err != nil {
		t.Fatal(err)
	}
	c.waitFor("the end of a long page", `(document.querySelector("main").style.paddingBottom = "2000px", scrollTo(0, 2000), scrollY > 1000)`)
	c.clickRow("cheap")
	c.waitFor("the panel within the phone's screen", `(r => r?.bottom > 0 && r.top < innerHeight)(document.querySelector("aside")?.getBoundingClientRect())`)
	c.click("Delete…")
	c.click("Delete the subscription")
	c.check("consent")
	c.confirm("Delete the subscription", "cheap", "the broker on router B", "1 message")
	c.waitText("No topic has a subscription")

	c.open("queues?queue=dead&view=messages")
	c.openMessage("#")
	c.waitIn(".message", "Dead-lettered from jobs", "Dead-letter reason rejected", "no paint")
	c.click("Replay…")
	c.confirm("Replay dead letters", "queue dead of the broker on router B")
	c.waitText("Replayed 1 message.")
	c.waitIn(".browser", "No messages are waiting.")
	waitDepths(n, "B", map[string]int64{"broker/jobs": 1, "broker/dead": 0})
}
