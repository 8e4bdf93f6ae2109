//go:build interop

package interop

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
)

// A sender sends durable messages with the bodies 1, 2, 3 and so on to one queue, without a pause and without recovery code.
// It has its own connection, which stays open until the test ends.
type sender interface {
	// status returns the sender's progress, or the first failure that its library reported.
	status() (progress, error)
	// stop prevents further sends. It does not wait for those in flight.
	stop(t *testing.T)
}

// progress counts the sends that have started, and those that the library has reported as successful.
type progress struct{ sent, completed int }

// A linkKind says whether the queue's address is in the link's target or in each message.
type linkKind string

const (
	named     linkKind = "named"
	anonymous linkKind = "anonymous"
)

// A processSender runs in ContinuousSender.java, continuous_sender.py or continuous_sender.js, which have these commands:
//
//	sender-start URL QUEUE named|anonymous
//	sender-status QUEUE    replies "SENT COMPLETED", or with the first failure
//	sender-stop QUEUE
type processSender struct {
	process *rig.Process
	queue   string
}

func (s processSender) status() (p progress, err error) {
	reply, err := s.process.Do("sender-status", s.queue)
	if err == nil {
		_, err = fmt.Sscan(reply, &p.sent, &p.completed)
	}
	return p, err
}

func (s processSender) stop(t *testing.T) {
	t.Helper()
	s.process.Must(t, "sender-stop", s.queue)
}

// A goSender uses go-amqp's plain Send, which reports released and modified as success. Only the consumer reveals those.
type goSender struct {
	mu       sync.Mutex // guards all fields
	progress progress
	stopped  bool
	failure  error
}

func startGoSender(t *testing.T, url, queue string, kind linkKind) sender {
	t.Helper()
	target, properties := queue, &amqp.MessageProperties{}
	if kind == anonymous {
		target, properties.To = "", &queue
	}
	session, ctx := rig.Dial(t, url, nil)
	link, err := session.NewSender(ctx, target, nil)
	if err != nil {
		t.Fatal(err)
	}
	s := &goSender{}
	var running sync.WaitGroup
	running.Go(func() { s.run(t.Context(), link, properties) })
	t.Cleanup(running.Wait)
	return s
}

func (s *goSender) run(ctx context.Context, link *amqp.Sender, properties *amqp.MessageProperties) {
	for number := 1; s.beginSend(); number++ {
		message := rig.DurableMessage(fmt.Sprint(number))
		message.Properties = properties
		s.completeSend(link.Send(ctx, message, nil))
	}
}

// beginSend counts the next message as sent, or returns false if the sender has stopped.
func (s *goSender) beginSend() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.stopped {
		s.progress.sent++
	}
	return !s.stopped
}

func (s *goSender) completeSend(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.failure = fmt.Errorf("message %d: %w", s.progress.sent, err)
		s.stopped = true
		return
	}
	s.progress.completed++
}

func (s *goSender) status() (progress, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.progress, s.failure
}

func (s *goSender) stop(*testing.T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
}
