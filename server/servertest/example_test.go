package servertest_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/server/servertest"
)

func ExampleStart() {
	url, stop, err := servertest.Start(servertest.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer stop()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	conn := must(amqp.Dial(ctx, url, nil))
	defer conn.Close()
	session := must(conn.NewSession(ctx, nil))
	sender := must(session.NewSender(ctx, "orders", nil))
	if err := sender.Send(ctx, amqp.NewMessage([]byte("hello")), nil); err != nil {
		log.Fatal(err)
	}
	receiver := must(session.NewReceiver(ctx, "orders", nil))
	fmt.Printf("%s\n", must(receiver.Receive(ctx, nil)).GetData())
	// Output: hello
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
