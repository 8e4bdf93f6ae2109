package main

import (
	"fmt"
	"log"
	"strconv"
	"time"

	"qdrouter/amqp"
)

// retainedValues fills the topic "retained" with count values, and prints as JSON how long a new subscriber takes to get them, and the
// longest wait of another client's publishes meanwhile. Like a watcher of NATS, the subscriber acknowledges nothing.
func retainedValues(at string) {
	value := func(key string) []byte {
		return (&amqp.Message{Header: &amqp.Header{Durable: true}, ApplicationProperties: amqp.Map{{Key: "key", Value: key}}, Body: make([]byte, 100)}).Append(nil)
	}
	publisher := connect(at).sender(*prefix + "retained")
	for i := range *count {
		publisher.send(value(strconv.Itoa(i)), nil)
	}
	for id := range publisher.nextOutgoing {
		publisher.accepted(id)
	}
	done, longest := make(chan struct{}), make(chan time.Duration)
	go func() {
		var most time.Duration
		for {
			began := time.Now()
			publisher.accepted(publisher.send(value("other"), nil))
			most = max(most, time.Since(began))
			select {
			case <-done:
				longest <- most
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	}()
	c := connect(at)
	began := time.Now()
	l := c.attach(&amqp.Attach{Role: amqp.RoleReceiver, SndSettleMode: amqp.Some(amqp.SndSettleModeSettled), Source: &amqp.Source{Address: amqp.Some(*prefix + "retained")}})
	for i := range *count {
		if i%(prefetch/2) == 0 {
			l.grant(prefetch, false)
			l.flush()
		}
		l.until(func() bool { return len(l.inbox) > 0 })
		if len(l.inbox[0].payload) < 100 {
			log.Fatal("a value is too short")
		}
		l.inbox = l.inbox[1:]
	}
	took := time.Since(began)
	close(done)
	fmt.Printf("{\"seconds\": %f, \"longest_publish\": %f}\n", took.Seconds(), (<-longest).Seconds())
}
