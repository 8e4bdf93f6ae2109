package queues

import (
	"bytes"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/internal/queuelink"
	"qdrouter/tests/internal/simnet"
)

// QUEUE 9.4: the messages arrive together on one connection. The test client fails on an aborted delivery.
func TestLossInTheMiddleOfLargeMessages(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		var host, access *router
		var isArmed atomic.Bool
		resets := make(chan func(), 1)
		t.network.Observe(func(written []byte) {
			if isArmed.Load() && bytes.Contains(written, []byte("middle")) && isArmed.CompareAndSwap(true, false) {
				resets <- t.loseTraffic(host, access)
			}
		})
		host, access = startHostAndAccess(t, nil)
		s, body := access.connect(t), largeBody(5<<19)+"middle"+largeBody(1<<19)
		var consumers []*receiver
		for range 16 {
			host.publish("q", body)
			consumers = append(consumers, s.receiver("q"))
			consumers[len(consumers)-1].expectAttached()
		}
		time.Sleep(time.Second) // until the store has the messages, so that the broker sends them together
		isArmed.Store(true)
		grantTogether(s, consumers, 1)
		reset := <-resets
		time.Sleep(100 * time.Millisecond)
		reset()
		for _, c := range consumers {
			c.expect(body)
		}
	})
}

// QUEUE 9.4: there is no memory to hold the whole message.
func TestMessageAboveTheRoutersMemoryReachesItsConsumer(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, attributes{"messageMemory": "4M"})
		body := largeBody(6 << 20)
		host.publish("q", body, "after")
		access.connect(t).receiver("q").expectOnly(body, "after")
	})
}

// QUEUE 9.4: the messages that arrive together exceed the router's memory. A browser would miss one that is refused.
func TestShortMemoryRefusesNoMessageOfAQueue(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, attributes{"messageMemory": "1M"})
		bodies := []string{largeBody(100 << 10), largeBody(2 << 20), "small", largeBody(300 << 10)}
		host.publish("q", bodies...)
		s := access.connect(t)
		var browsers []*receiver
		for range 12 {
			browsers = append(browsers, s.receiver("q", browsing))
			browsers[len(browsers)-1].expectAttached()
		}
		grantTogether(s, browsers, len(bodies))
		for _, b := range browsers {
			b.expect(bodies...)
		}
	})
}

func grantTogether(s *session, receivers []*receiver, credit int) {
	s.conn.do(func() {
		for _, r := range receivers {
			r.writeFlow(credit, false)
		}
	})
}

// QUEUE 9.4: such a consumer would get no more messages, and no exception.
func TestQpidJMSLearnsOfAnAbortedDelivery(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, attributes{"messageMemory": "16M"})
		body := largeBody(4 << 20)
		host.publish("q", body)
		r := dialAs(t, access.clients, qpidJMS).session().receiver("q")
		r.conn.do(func() { r.survivesAborts = true })
		t.network.Delay(simnet.Between("A", "X"), 20*time.Millisecond)
		r.grant(1)
		r.await("a part of the message", func() bool { return r.partial != nil })
		t.network.Reset(simnet.Between("A", "X"))
		if r.awaitDetach(); r.peerDetach.Error.Condition != queuelink.Unavailable {
			t.Errorf("the link has ended with %v, want %s", r.peerDetach.Error, queuelink.Unavailable)
		}
		host.connect(t).receiver("q").fetch(body)
	})
}

// The browser revokes its credit while messages are on their way.
func TestBrowserMissesNoMessageThatWaitsAtItsRouter(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil)
		host.publish("q", "first", "second")
		browser := access.connect(t).receiver("q", browsing)
		browser.expectAttached()
		t.network.Delay(simnet.Between("A", "X"), 20*time.Millisecond)
		browser.grant(2)
		time.Sleep(10 * time.Millisecond)
		browser.grant(0)
		time.Sleep(5 * time.Second) // A consumer's messages would be released.
		browser.expectOnly("first", "second")
	})
}
