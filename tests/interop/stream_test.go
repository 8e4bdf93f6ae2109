//go:build interop

package interop

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// A stream is a sender and a consumer of one library, and the queue that only they use.
type stream struct {
	library  library
	kind     linkKind
	queue    string
	sender   sender   // nil before the workload starts
	consumer consumer // nil before the workload starts
	limit    int      // of the consumer
}

// allow lets the consumer process count more messages.
func (s *stream) allow(t *testing.T, count int) {
	t.Helper()
	s.limit += count
	s.consumer.setLimit(t, s.limit)
}

// waitSender waits until the sender has failed or its progress satisfies done.
func (s *stream) waitSender(t *testing.T, done func(progress) bool) {
	t.Helper()
	var p progress
	rig.Eventually(t, patience, func() bool {
		var err error
		p, err = s.sender.status()
		return err != nil || done(p)
	}, func() string { return fmt.Sprintf("the sender to %s is blocked at %+v", s.queue, p) })
}

// waitConsumer waits until the consumer has failed or the number of messages that it has processed satisfies done.
func (s *stream) waitConsumer(t *testing.T, done func(processed int) bool) {
	t.Helper()
	var bodies []string
	rig.Eventually(t, patience, func() bool {
		var err error
		bodies, err = s.consumer.status()
		return err != nil || done(len(bodies))
	}, func() string {
		return fmt.Sprintf("the consumer of %s is blocked after the messages %.200s", s.queue, ranges(bodies))
	})
}

// check waits until the stopped sender has all its outcomes and the queue at host is empty. It checks that neither client failed,
// and that the consumer processed every message once and in order.
func (s *stream) check(t *testing.T, host *rig.Router) {
	t.Helper()
	s.waitSender(t, func(p progress) bool { return p.completed == p.sent })
	s.waitConsumer(t, func(int) bool { return queueDepth(t, host, s.queue) == 0 })
	p, senderErr := s.sender.status()
	if senderErr != nil {
		t.Errorf("the sender to %s failed: %v", s.queue, senderErr)
	}
	bodies, consumerErr := s.consumer.status()
	if consumerErr != nil {
		t.Errorf("the consumer of %s failed: %v", s.queue, consumerErr)
	}
	if senderErr != nil || consumerErr != nil {
		return
	}
	if got, want := ranges(bodies), fmt.Sprint("1-", p.sent); got != want {
		t.Errorf("the consumer of %s processed the messages %.200s, want %s", s.queue, got, want)
	}
}

// ranges formats message bodies as runs of consecutive numbers, such as "1-40 40-52 60-60".
func ranges(bodies []string) string {
	var runs []string
	first := 0
	for i, body := range bodies {
		number, err := strconv.Atoi(body)
		if err != nil || i+1 == len(bodies) || bodies[i+1] != strconv.Itoa(number+1) {
			runs = append(runs, bodies[first]+"-"+body)
			first = i + 1
		}
	}
	return strings.Join(runs, " ")
}
