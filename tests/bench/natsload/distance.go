package main

import (
	"bufio"
	"cmp"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

var (
	steady  = flag.Bool("steady", false, "as in amqpload; -unsettled limits the messages that the receiver has yet to get")
	request = flag.Bool("request", false, "as in amqpload")
	recvAt  = flag.String("recv-at", "", "with -steady or -request: host:port for the receiver")
	domain  = flag.String("domain", "", "with -steady: use a stream in this JetStream domain instead of core NATS")
	mirror  = flag.Bool("mirror", false, "with -domain: consume from a mirror at the receiver's server")
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// serveInput implements -steady and -request.
func serveInput(server, subject string) {
	time.AfterFunc(*deadline, func() { log.Fatal("the deadline has passed") })
	from := must(nats.Connect("nats://"+server, nats.NoReconnect()))
	to := must(nats.Connect("nats://"+cmp.Or(*recvAt, server), nats.NoReconnect()))
	var received atomic.Int64
	window := make(chan struct{}, *unsettled)
	got := func() {
		received.Add(1)
		<-window
	}
	if *domain == "" {
		must(to.Subscribe(subject, func(*nats.Msg) { got() }))
	}
	service, body := subject+".service", make([]byte, *size)
	must(to.Subscribe(service, func(m *nats.Msg) { check(m.Respond(m.Data)) }))
	for { // until the sender's server knows the subscriptions
		_, err := from.Request(service, nil, 25*time.Second) // it may wait behind another load
		if err == nil {
			break
		}
		time.Sleep(50 * time.Millisecond)
	}
	publish := func() { check(from.Publish(subject, body)) }
	if *domain != "" {
		consumeStream(to, subject, got)
		js := must(jetstream.New(from, jetstream.WithPublishAsyncMaxPending(4**unsettled)))
		publish = func() { must(js.PublishAsync(subject, body)) }
	}
	in := bufio.NewScanner(os.Stdin)
	if *request {
		for in.Scan() {
			began := time.Now()
			must(from.Request(service, body, *deadline))
			fmt.Printf("{\"seconds\": %f}\n", time.Since(began).Seconds())
		}
		return
	}
	go func() {
		for {
			window <- struct{}{}
			publish()
		}
	}()
	for in.Scan() {
		fmt.Printf("{\"received\": %d}\n", received.Load())
	}
}

// consumeStream creates the stream and any mirror, and calls got for each message.
func consumeStream(conn *nats.Conn, name string, got func()) {
	ctx := context.Background()
	config := jetstream.StreamConfig{Name: name, Storage: jetstream.MemoryStorage, MaxBytes: 64 << 20}
	if *durable {
		config.Storage = jetstream.FileStorage
	}
	stream := must(must(jetstream.NewWithDomain(conn, *domain)).CreateStream(ctx, config))
	if *mirror {
		config.Name, config.Mirror = "mirror", &jetstream.StreamSource{Name: name, Domain: *domain}
		stream = must(must(jetstream.New(conn)).CreateStream(ctx, config))
	}
	consumer := must(stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "natsload", MaxAckPending: -1}))
	must(consumer.Consume(func(m jetstream.Msg) {
		check(m.Ack())
		got()
	}, jetstream.PullMaxMessages(*credit)))
	time.Sleep(500 * time.Millisecond) // the stream's subject must reach the sender's server
}
