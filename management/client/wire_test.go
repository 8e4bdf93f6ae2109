package client

import (
	"context"
	"testing"
	"time"

	"qdrouter/amqp"
)

// Where a router expects brokers it begins sessions and attaches links to whoever
// connects. A tool works there as anywhere, and refuses what it is not: a link to a
// container. That of an autolink waits.
func TestRouterInitiatedLinks(t *testing.T) {
	p := startPeer(t, &peer{links: []string{"qdlink.aBc", "routed", "qdlink.dEf", "another"}})
	conn := dial(t, Options{URL: p.url(SchemeAMQP), Timeout: long})
	agent, err := conn.Open(context.Background(), "$management")
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if _, err := agent.Read(context.Background(), Selector{Name: "x"}); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		select {
		case d := <-p.refused:
			if !d.Closed || d.Error == nil || d.Error.Condition != amqp.ErrCondNotFound {
				t.Errorf("refused with %+v, error %v", d, d.Error)
			}
		case <-time.After(long):
			t.Fatal("a link is neither refused nor taken")
		}
	}
	select {
	case d := <-p.refused:
		t.Errorf("the link of an autolink is refused with %v", d.Error)
	default:
	}
}

// A router may close a connection from which it has not heard for its idle timeout
// (AMQP 1.0 part 2 §2.4.5); between two reports a tool has nothing to ask, however much it
// hears.
func TestHeartbeats(t *testing.T) {
	p := startPeer(t, &peer{idle: 100})
	dial(t, Options{URL: p.url(SchemeAMQP), Timeout: long})
	for range 3 {
		select {
		case <-p.beats:
		case <-time.After(long):
			t.Fatal("no heartbeat")
		}
	}
}
