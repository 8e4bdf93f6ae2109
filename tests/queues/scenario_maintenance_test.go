package queues

import (
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// chain starts an edge router behind a transit router behind the router that hosts the queue "q".
func chain(t *testing.T, queue string) (host, transit, access *router) {
	t.Helper()
	host = interior(t, "A", storeSection(t), queue, queueSection("out"))
	transit = interior(t, "B").join(host)
	access = edge(t, "E").join(transit)
	start(host, transit, access)
	awaitQueue(t, access.clients, "q")
	return host, transit, access
}

// TestStoppingARouterIsNoFailedDelivery: the consumer is healthy, so its prefetch must not use up delivery attempts.
func TestStoppingARouterIsNoFailedDelivery(t *testing.T) {
	t.Parallel()
	for i, name := range []string{"host", "transit", "edge"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			host, transit, access := chain(t, section("queue", attributes{"name": "q", "maxDeliveryAttempts": 1}))
			host.connect(t).sender(named, "q").put(durable("held"))
			access.connect(t).receiver("q").fetch("held")
			stopped := []*router{host, transit, access}[i]
			stopped.process.Terminate(t)
			if stopped == host {
				start(host)
			}
			host.agent(t).await("queue", "q", attributes{"msgDepth": 1, "unsettled": 0, "deadLettered": 0})
		})
	}
}

// TestStaleAcknowledgementBehindTransitFailsCommit: the message is gone, and the router that sees the loss is not the client's.
func TestStaleAcknowledgementBehindTransitFailsCommit(t *testing.T) {
	t.Parallel()
	host, _, access := chain(t, queueSection("q"))
	s := access.connect(t)
	control, input, output := s.controller(), s.receiver("q"), s.sender(named, "out")
	host.connect(t).sender(named, "q").put(text("request")) // It is not stored.
	stale := input.fetch("request")
	host.process.Kill()
	start(host)
	host.agent(t).await("queue", "q", attributes{"consumerCount": 1})
	host.agent(t).await("queue", "out", attributes{"producerCount": 1})
	x := control.declare()
	x.acknowledge(stale)
	output.send(durable("result"), x.enlist)
	x.expectFailedCommit()
	host.agent(t).await("queue", "out", attributes{"msgTotalEnqueues": 0})
}

func TestOpenTransactionKeepsTemplateQueue(t *testing.T) {
	t.Parallel()
	r := standalone(t, section("queueTemplate", attributes{"prefix": "t", "lifetimePolicy": "delete-on-no-links-or-messages"}))
	start(r)
	s := r.connect(t)
	control, producer := s.controller(), s.sender(named, "t.a")
	x := control.declare()
	x.post(producer, text("kept"))
	producer.detach()
	r.agent(t).await("queue", "t.a", attributes{"producerCount": 0})
	x.commit()
	s.receiver("t.a").expectOnly("kept")
}

func TestWhyExplainsQueues(t *testing.T) {
	t.Parallel()
	host, _, access := chain(t, section("queue", attributes{"name": "q", "flowStopCount": 2, "flowResumeCount": 1}))
	says := func(want string) {
		t.Helper()
		var first string
		rig.Eventually(t, patience, func() bool {
			out, _ := exec.Command(rig.Program("qdstat"), "-b", "127.0.0.1:"+strconv.Itoa(access.clients), "--why", "q").Output()
			first, _, _ = strings.Cut(string(out), "\n")
			return strings.Contains(first, want)
		}, func() string { return "--why says " + first + ", want " + want })
	}
	producer := access.connect(t).sender(named, "q")
	producer.put(number(0))
	says("The queue q has no consumer")
	consumer := access.connect(t).receiver("q")
	says("has granted no credit")
	consumer.grant(10)
	accept(consumer.receive(1)...)
	says("no messages are waiting")
	consumer.detach()
	for i := range 3 {
		producer.send(number(i))
	}
	says("The queue q is full")
	host.process.Kill()
	says("The queue q is unavailable")
}
