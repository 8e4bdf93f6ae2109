package main

import (
	"context"
	"flag"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

var retained = flag.Bool("retained", false, "as appload's pattern retained, with a stream that keeps one message for each subject")

// retainedValues implements -retained. Its subscriber is an ordered push consumer, as that of a key-value watcher is.
func retainedValues(server, stream string) {
	ctx, cancel := context.WithTimeout(context.Background(), *deadline)
	defer cancel()
	publisher := must(connect(server, jetstream.WithPublishAsyncMaxPending(2**unsettled)))
	must(publisher.CreateOrUpdateStream(ctx, jetstream.StreamConfig{Name: stream, Subjects: []string{stream + ".>"}, MaxMsgsPerSubject: 1}))
	body := make([]byte, *size)
	for i := range *count {
		must(publisher.PublishAsync(stream+"."+strconv.Itoa(i), body, jetstream.WithStallWait(*deadline)))
	}
	<-publisher.PublishAsyncComplete()
	done, longest := make(chan struct{}), make(chan time.Duration)
	go func() {
		var most time.Duration
		for {
			began := time.Now()
			must(publisher.Publish(ctx, stream+".other", body))
			most = max(most, time.Since(began))
			select {
			case <-done:
				longest <- most
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	}()
	subscriber := must(must(nats.Connect("nats://"+server, nats.NoReconnect())).JetStream())
	began, received := time.Now(), 0
	must(subscriber.Subscribe(stream+".>", func(*nats.Msg) {
		if received++; received == *count {
			close(done)
		}
	}, nats.BindStream(stream), nats.OrderedConsumer(), nats.DeliverAll()))
	<-done
	took := time.Since(began)
	fmt.Printf("{\"seconds\": %f, \"longest_publish\": %f}\n", took.Seconds(), (<-longest).Seconds())
}
