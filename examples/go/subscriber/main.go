// Subscriber creates or resumes a durable subscription of a topic, and prints its messages.
//
//	go run ./examples/go/subscriber [-url amqp://127.0.0.1:5672] [-topic news] [-client-id go-app] [-name all] [-selector TEXT] [-count 0] [-unsubscribe]
package main

import (
	"context"
	"flag"
	"fmt"
	"log"

	"github.com/Azure/go-amqp"
)

var (
	url         = flag.String("url", "amqp://127.0.0.1:5672", "URL of the router")
	topic       = flag.String("topic", "news", "topic to subscribe to")
	clientID    = flag.String("client-id", "go-app", "client id that owns the subscription")
	name        = flag.String("name", "all", "name of the subscription")
	selector    = flag.String("selector", "", "JMS selector; empty for all messages")
	count       = flag.Int("count", 0, "number of messages to receive; 0 only creates the subscription")
	unsubscribe = flag.Bool("unsubscribe", false, "delete the subscription at the end")
)

func main() {
	flag.Parse()
	if err := subscribe(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func subscribe(ctx context.Context) error {
	conn, err := amqp.Dial(ctx, *url, &amqp.ConnOptions{ContainerID: *clientID})
	if err != nil {
		return err
	}
	defer conn.Close() // Closing only the connection keeps the subscription.
	session, err := conn.NewSession(ctx, nil)
	if err != nil {
		return err
	}
	options := &amqp.ReceiverOptions{
		Name:               *name,
		SourceDurability:   amqp.DurabilityUnsettledState,
		SourceExpiryPolicy: amqp.ExpiryPolicyNever,
	}
	if *selector != "" {
		options.Filters = []amqp.LinkFilter{amqp.NewSelectorFilter(*selector)}
	}
	receiver, err := session.NewReceiver(ctx, *topic, options)
	if err != nil {
		return err
	}
	for range *count {
		message, err := receiver.Receive(ctx, nil)
		if err != nil {
			return err
		}
		if message.Value != nil {
			fmt.Println(message.Value)
		} else {
			fmt.Printf("%s\n", message.GetData())
		}
		if err := receiver.AcceptMessage(ctx, message); err != nil {
			return err
		}
	}
	if *unsubscribe {
		return receiver.Close(ctx)
	}
	return nil
}
