// Sender sends messages to an address and fails at the first that is not accepted.
//
//	go run ./examples/go/sender [-url amqp://127.0.0.1:5672] [-address hello] [-count 1]
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"time"

	"github.com/Azure/go-amqp"
)

func main() {
	url := flag.String("url", "amqp://127.0.0.1:5672", "URL of the router")
	address := flag.String("address", "hello", "address to send to")
	count := flag.Int("count", 1, "number of messages to send")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	err := send(ctx, *url, *address, *count)
	if ctx.Err() != nil {
		os.Exit(1) // Ctrl-C; the library reports it with its own error
	}
	if err != nil {
		log.Fatal(err)
	}
}

func send(ctx context.Context, url, address string, count int) error {
	conn, err := amqp.Dial(ctx, url, &amqp.ConnOptions{ContainerID: "sender"}) // the name that qdstat shows
	if err != nil {
		return err
	}
	defer conn.Close()
	session, err := conn.NewSession(ctx, nil)
	if err != nil {
		return err
	}
	sender, err := session.NewSender(ctx, address, nil)
	if err != nil {
		return err
	}
	waiting := time.AfterFunc(2*time.Second, func() {
		log.Printf("waiting for credit: %q has no receiver, or its queue is full", address)
	})
	defer waiting.Stop()
	for i := range count {
		// Waits for credit: the router grants it once a receiver attaches to
		// the address.
		receipt, err := sender.SendWithReceipt(ctx, &amqp.Message{
			Header: &amqp.MessageHeader{Durable: true}, // a durable queue stores the message before accepting it
			Value:  fmt.Sprintf("message %d", i+1),
		}, nil)
		if err != nil {
			return err
		}
		waiting.Stop()
		outcome, err := receipt.Wait(ctx)
		if err != nil {
			return err
		}
		if _, accepted := outcome.(*amqp.StateAccepted); !accepted {
			return fmt.Errorf("message %d was not accepted: %+v", i+1, outcome)
		}
		fmt.Printf("message %d was accepted\n", i+1)
	}
	return nil
}
