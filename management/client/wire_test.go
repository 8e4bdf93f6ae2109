package client

import (
	"context"
	"testing"
	"time"

	"qdrouter/amqp"
)

// On a listener for brokers, the router begins sessions and attaches links to every peer. The client works there too. It refuses
// those links, but leaves the attach of an autolink unanswered.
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
			t.Fatal("a link is neither refused nor accepted")
		}
	}
	select {
	case d := <-p.refused:
		t.Errorf("the link of an autolink is refused with %v", d.Error)
	default:
	}
}

// A router may close a connection that is silent for its idle timeout (AMQP 1.0 part 2 §2.4.5). Between two reports a tool sends
// no requests, so it must send heartbeats, however many frames it receives.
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
