// Natsload does for NATS JetStream what amqpload does for an AMQP queue: one connection publishes to a work-queue stream
// while another consumes and acknowledges every message. It prints the result as one JSON object, with amqpload's keys.
//
//	natsload -durable -count 100000 -size 100 127.0.0.1:4222 name
//
// It is a separate module, which also pins nats-server, so that the router does not depend on NATS.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

var (
	count     = flag.Int("count", 200000, "number of messages")
	size      = flag.Int("size", 100, "body bytes of a message")
	durable   = flag.Bool("durable", false, "use file storage instead of memory storage")
	unsettled = flag.Int("unsettled", 250, "maximum number of unacknowledged publishes")
	credit    = flag.Int("credit", 1000, "maximum number of messages that the consumer prefetches")
	receivers = flag.Int("receivers", 1, "number of consumers, each with its own connection; each gets every message")
	deadline  = flag.Duration("deadline", 120*time.Second, "fail after this long")
)

func main() {
	log.SetFlags(0)
	flag.Parse()
	if flag.NArg() != 2 || min(*count, *unsettled, *credit, *receivers) < 1 || *size < 0 {
		log.Fatal("usage: natsload [flags] HOST:PORT STREAM; -count, -unsettled, -credit and -receivers must be positive, and -size not negative")
	}
	if *steady || *request {
		serveInput(flag.Arg(0), flag.Arg(1))
		return
	}
	if *retained {
		retainedValues(flag.Arg(0), flag.Arg(1))
		return
	}
	elapsed, err := run(flag.Arg(0), flag.Arg(1))
	if err != nil {
		log.Fatal(err)
	}
	json.NewEncoder(os.Stdout).Encode(map[string]any{
		"status": "complete", "accepted": *count, "received": *count * *receivers,
		"seconds": elapsed.Seconds(), "msgs_per_s": float64(*count) / elapsed.Seconds(),
	})
}

// run returns the time from the first publish until the server has acknowledged all messages and the consumers have received them.
func run(server, stream string) (time.Duration, error) {
	ctx, fail := context.WithCancelCause(context.Background())
	defer fail(nil)
	time.AfterFunc(*deadline, func() { fail(fmt.Errorf("not complete after %v", *deadline)) })

	window := make(chan struct{}, *unsettled) // one element for each unacknowledged publish
	sender, err := connect(server,
		jetstream.WithPublishAsyncMaxPending(*unsettled+1), // the window blocks first
		jetstream.WithPublishAsyncAckHandler(func(jetstream.JetStream, *nats.Msg, *jetstream.PubAck) { <-window }),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { fail(fmt.Errorf("publish: %w", err)) }))
	if err != nil {
		return 0, err
	}
	defer sender.Conn().Close()
	if err := createStream(ctx, sender, stream); err != nil {
		return 0, err
	}

	var consumed []<-chan struct{}
	for i := range *receivers {
		receiver, err := connect(server)
		if err != nil {
			return 0, err
		}
		defer receiver.Conn().Close() // flushes the last acknowledgements
		done, err := consume(ctx, fail, receiver, stream, fmt.Sprint("natsload", i))
		if err != nil {
			return 0, err
		}
		consumed = append(consumed, done)
	}

	body := make([]byte, *size)
	start := time.Now()
	for range *count {
		select {
		case window <- struct{}{}:
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		}
		if _, err := sender.PublishAsync(stream, body); err != nil {
			return 0, fmt.Errorf("publish: %w", err)
		}
	}
	for _, done := range append(consumed, sender.PublishAsyncComplete()) {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	return time.Since(start), context.Cause(ctx)
}

func connect(server string, options ...jetstream.JetStreamOpt) (jetstream.JetStream, error) {
	conn, err := nats.Connect("nats://"+server, nats.NoReconnect())
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", server, err)
	}
	return jetstream.New(conn, options...)
}

// createStream creates a stream that keeps each message until all its consumers have acknowledged it.
func createStream(ctx context.Context, js jetstream.JetStream, name string) error {
	config := jetstream.StreamConfig{Name: name, Retention: jetstream.WorkQueuePolicy, Storage: jetstream.MemoryStorage}
	if *durable {
		config.Storage = jetstream.FileStorage
	}
	if *receivers > 1 {
		config.Retention = jetstream.InterestPolicy
	}
	if _, err := js.CreateOrUpdateStream(ctx, config); err != nil {
		return fmt.Errorf("create stream %s: %w", name, err)
	}
	return nil
}

// consume creates a durable consumer of the stream. The returned channel is closed when it has received all messages.
func consume(ctx context.Context, fail context.CancelCauseFunc, js jetstream.JetStream, stream, name string) (<-chan struct{}, error) {
	// As with AMQP link credit, only the prefetch limits the consumer.
	consumer, err := js.CreateOrUpdateConsumer(ctx, stream, jetstream.ConsumerConfig{
		Durable: name, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1})
	if err != nil {
		return nil, fmt.Errorf("create consumer: %w", err)
	}
	done, received := make(chan struct{}), 0
	_, err = consumer.Consume(func(m jetstream.Msg) {
		if err := m.Ack(); err != nil {
			fail(fmt.Errorf("acknowledge: %w", err))
		}
		received++
		if received == *count {
			close(done)
		}
	}, jetstream.PullMaxMessages(*credit))
	return done, err
}
