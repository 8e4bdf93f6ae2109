package resumption

import (
	"bytes"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 9.4: the messages arrive together on one connection. The test client fails on an aborted delivery.
func TestLossInTheMiddleOfLargeMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		var host, access *Router
		var isArmed atomic.Bool
		resets := make(chan func(), 1)
		t.Network.Observe(func(written []byte) {
			if isArmed.Load() && bytes.Contains(written, []byte("middle")) && isArmed.CompareAndSwap(true, false) {
				resets <- t.LoseTraffic(host, access)
			}
		})
		host, access = StartHostAndAccess(t, nil)
		s, body := access.Connect(t), LargeBody(5<<19)+"middle"+LargeBody(1<<19)
		var consumers []*Receiver
		for range 16 {
			host.Publish("q", body)
			consumers = append(consumers, s.Receiver("q"))
			consumers[len(consumers)-1].ExpectAttached()
		}
		time.Sleep(time.Second) // until the store has the messages, so that the broker sends them together
		isArmed.Store(true)
		grantTogether(s, consumers, 1)
		reset := <-resets
		time.Sleep(100 * time.Millisecond)
		reset()
		for _, c := range consumers {
			c.Expect(body)
		}
	})
}

// QUEUE 9.4: there is no memory to hold the whole message.
func TestMessageAboveTheRoutersMemoryReachesItsConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, Attributes{"messageMemory": "4M"})
		body := LargeBody(6 << 20)
		host.Publish("q", body, "after")
		access.Connect(t).Receiver("q").ExpectOnly(body, "after")
	})
}

// QUEUE 9.4: the messages that arrive together exceed the router's memory. A browser would miss one that is refused.
func TestShortMemoryRefusesNoMessageOfAQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, Attributes{"messageMemory": "1M"})
		bodies := []string{LargeBody(100 << 10), LargeBody(2 << 20), "small", LargeBody(300 << 10)}
		host.Publish("q", bodies...)
		s := access.Connect(t)
		var browsers []*Receiver
		for range 12 {
			browsers = append(browsers, s.Receiver("q", Browsing))
			browsers[len(browsers)-1].ExpectAttached()
		}
		grantTogether(s, browsers, len(bodies))
		for _, b := range browsers {
			b.Expect(bodies...)
		}
	})
}

func grantTogether(s *Session, receivers []*Receiver, credit int) {
	s.Conn.Do(func() {
		for _, r := range receivers {
			r.WriteFlow(credit, false)
		}
	})
}

// QUEUE 9.4: such a consumer would get no more messages, and no exception.
func TestQpidJMSLearnsOfAnAbortedDelivery(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, Attributes{"messageMemory": "16M"})
		body := LargeBody(4 << 20)
		host.Publish("q", body)
		r := DialAs(t, access.Clients, QpidJMS).Session().Receiver("q")
		t.Network.Delay(simnet.Between("A", "X"), 20*time.Millisecond)
		r.Grant(1)
		r.Await("a part of the message", func() bool { return r.Partial != nil })
		t.Network.Reset(simnet.Between("A", "X"))
		if r.AwaitDetach(); r.PeerDetach.Error.Condition != queuelink.Unavailable {
			t.Errorf("the link has ended with %v, want %s", r.PeerDetach.Error, queuelink.Unavailable)
		}
		host.Connect(t).Receiver("q").Fetch(body)
	})
}

// The browser revokes its credit while messages are on their way.
func TestBrowserMissesNoMessageThatWaitsAtItsRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		host.Publish("q", "first", "second")
		browser := access.Connect(t).Receiver("q", Browsing)
		browser.ExpectAttached()
		t.Network.Delay(simnet.Between("A", "X"), 20*time.Millisecond)
		browser.Grant(2)
		time.Sleep(10 * time.Millisecond)
		browser.Grant(0)
		time.Sleep(5 * time.Second) // A consumer's messages would be released.
		browser.ExpectOnly("first", "second")
	})
}
