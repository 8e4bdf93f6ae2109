package server

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"
)

// An exchange reports accepted only when all embedded queues among its next hops have stored the message (RT X5a).
func TestExchangeWaitsForEmbeddedQueues(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	conf := section("listener", "name: l", "host: 127.0.0.1", "port: 0", "saslMechanisms: ANONYMOUS") +
		section("queue", "name: roomy") + section("queue", "name: rejects", "maxSize: 3000") +
		section("queue", "name: releases", "maxSize: 3000", "limitPolicy: release") +
		section("exchange", "name: e", "address: events") + section("exchange", "name: inner", "address: inner") +
		section("binding", "exchangeName: inner", "bindingKey: inner", "nextHopAddress: rejects")
	for _, hop := range []string{"roomy", "rejects", "releases", "plain", "inner"} {
		conf += section("binding", "exchangeName: e", "bindingKey: #."+hop+".#", "nextHopAddress: "+hop)
	}
	session := start(t, conf).session(ctx, t)
	plain, err := session.NewReceiver(ctx, "plain", &amqp.ReceiverOptions{Credit: 100})
	if err != nil {
		t.Fatal(err)
	}
	sender, err := session.NewSender(ctx, "events", nil)
	if err != nil {
		t.Fatal(err)
	}
	send := func(subject string, size int) string {
		m := &amqp.Message{Properties: &amqp.MessageProperties{Subject: &subject}, Data: [][]byte{make([]byte, size)}}
		receipt, err := sender.SendWithReceipt(ctx, m, nil)
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(subject, "plain") {
			got, err := plain.Receive(ctx, nil)
			if err == nil {
				err = plain.AcceptMessage(ctx, got)
			}
			if err != nil {
				t.Fatalf("%s: %v", subject, err)
			}
		}
		outcome, err := receipt.Wait(ctx)
		if err != nil {
			t.Fatalf("%s: %v", subject, err)
		}
		return fmt.Sprintf("%T %v", outcome, outcome)
	}
	for _, queue := range []string{"rejects", "releases", "roomy"} { // singly, or the probes would fill the queue that is ready first
		for !strings.Contains(send(queue, 1), "Accepted") { // until its waypoint is attached
		}
	}
	for _, size := range []int{4000, 1 << 20} { // the second is streamed
		for subject, want := range map[string]string{
			"plain":          "Accepted",
			"roomy":          "Accepted",
			"roomy.plain":    "Accepted",
			"rejects":        "resource-limit-exceeded",
			"rejects.roomy":  "resource-limit-exceeded",
			"inner":          "resource-limit-exceeded",
			"releases":       "qd:released",
			"releases.roomy": "qd:modified",
			"releases.plain": "qd:modified",
		} {
			if got := send(subject, size); !strings.Contains(got, want) {
				t.Errorf("%d bytes to %s: got %s, want %s", size, subject, got, want)
			}
		}
	}
}
