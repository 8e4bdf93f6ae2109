//go:build interop

package interop

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
)

// A consumer processes and accepts the messages of one queue, without recovery code. It pauses at a limit, which is 0 at first, and
// further messages stay prefetched and unsettled. It has its own connection, which stays open until the test ends.
type consumer interface {
	// status returns the bodies of the processed messages in order, or the first failure that the library reported.
	status() ([]string, error)
	// setLimit raises the total number of messages that the consumer may process. It does not wait for them.
	setLimit(t *testing.T, limit int)
}

// A processConsumer runs in GatedConsumer.java, gated_consumer.py or gated_consumer.js, which have these commands:
//
//	consumer-start URL QUEUE
//	consumer-limit QUEUE LIMIT
//	consumer-status QUEUE    replies with the bodies, separated by spaces, or with the first failure
type processConsumer struct {
	process *rig.Process
	queue   string
}

func (c processConsumer) status() ([]string, error) {
	reply, err := c.process.Do("consumer-status", c.queue)
	return strings.Fields(reply), err
}

func (c processConsumer) setLimit(t *testing.T, limit int) {
	t.Helper()
	if _, err := c.process.Do("consumer-limit", c.queue, limit); err != nil {
		t.Error(err) // not Fatal, so that any goroutine may call setLimit
	}
}

// A goConsumer uses go-amqp's Receive and AcceptMessage.
type goConsumer struct {
	raised chan struct{} // signals a new limit

	mu        sync.Mutex // guards the remaining fields
	limit     int
	processed []string
	failure   error
}

func startGoConsumer(t *testing.T, url, queue string) consumer {
	t.Helper()
	session, ctx := rig.Dial(t, url, nil)
	link, err := session.NewReceiver(ctx, queue, &amqp.ReceiverOptions{Credit: 500}) // the default of 1 prefetches nothing
	if err != nil {
		t.Fatal(err)
	}
	c := &goConsumer{raised: make(chan struct{}, 1)}
	var running sync.WaitGroup
	running.Go(func() { c.fail(c.run(t.Context(), link)) })
	t.Cleanup(running.Wait)
	return c
}

// run consumes messages until the link fails or ctx ends.
func (c *goConsumer) run(ctx context.Context, link *amqp.Receiver) error {
	for {
		message, err := link.Receive(ctx, nil)
		if err != nil {
			return err
		}
		for !c.process(message) {
			select {
			case <-c.raised:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if err := link.AcceptMessage(ctx, message); err != nil {
			return err
		}
	}
}

// process records the message, or returns false if the consumer is at its limit.
func (c *goConsumer) process(message *amqp.Message) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.processed) >= c.limit {
		return false
	}
	c.processed = append(c.processed, fmt.Sprint(message.Value))
	return true
}

func (c *goConsumer) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failure = err
}

func (c *goConsumer) status() ([]string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.processed), c.failure
}

func (c *goConsumer) setLimit(_ *testing.T, limit int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.limit = limit
	select {
	case c.raised <- struct{}{}:
	default:
	}
}
