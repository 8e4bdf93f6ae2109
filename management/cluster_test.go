package management

import (
	"errors"
	"testing"
	"time"

	"qdrouter/amqp"
)

// An operation that outlasts its request is reported as begun, and its failure is kept for the requester to read.
func TestSlowMemberOperationKeepsItsResult(t *testing.T) {
	t.Parallel()
	a, result := newFixture(t, "").Agent, make(chan error)
	a.mu.Lock()
	req := &Request{Properties: amqp.Map{{Key: "operation", Value: "TRANSFER"}}}
	body, err := a.runMemberAction(req, "n2", memberAction{"c1", func() error { return <-result }})
	ops := a.memberOps["c1"]
	a.mu.Unlock()
	if err != nil || body.(amqp.Map)[0].Value != "begun" || ops.pending != 1 {
		t.Fatalf("reply %v, error %v, operations %+v", body, err, ops)
	}
	result <- errors.New("it lost the election")
	for end := time.Now().Add(time.Minute); ops.pending > 0 && time.Now().Before(end); time.Sleep(time.Millisecond) {
		a.mu.Lock()
		ops = a.memberOps["c1"]
		a.mu.Unlock()
	}
	if want := (memberOps{lastError: "TRANSFER of the member n2: it lost the election"}); ops != want {
		t.Errorf("got %+v, want %+v", ops, want)
	}
}
