package queues

import (
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// These tests cover resumption within the limits of a connection (QUEUE 9.1).

// The claims are larger than maxMessageSize, and the clients use all of maxSenders.
func TestEdgeRouterResumesWithinItsPolicy(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const held, senders = 200, 8
		hub := interior(t, "H", storeSection(t), queueSection("q"), section("policy", attributes{"enableVhostPolicy": "yes"}),
			routerVhost("$default", `"sources": "*", "targets": "*"`),
			routerVhost("sites", `"sources": "*", "targets": "*", "maxMessageSize": 2000, "maxSenders": 8`))
		site := edge(t, "E")
		site.connectTo(hub.listen(attributes{"role": "edge", "policyVhost": "sites"}))
		start(hub, site)
		site.awaitOnline(hub)
		hub.publish("q", numbers(0, held)...)
		s := site.connect(t)
		consumer := s.receiver("q")
		consumer.grant(1000)
		prefetch := consumer.expect(numbers(0, held)...)
		var producers []*sender
		for range senders {
			producers = append(producers, s.sender(named, "q"))
			time.Sleep(100 * time.Millisecond)
			if last := producers[len(producers)-1]; locked(last.conn, last.lost) != nil {
				producers = producers[:len(producers)-1]
			}
		}
		if len(producers) == senders {
			t.Fatal("no sender was refused, so the edge router is below its limit")
		}

		reset := t.loseTraffic(site, hub)
		sent := producers[0].send(durable("in flight"))
		time.Sleep(100 * time.Millisecond)
		reset()
		sent.expectOutcome(amqp.CodeAccepted)
		accept(prefetch...)
		accept(consumer.expect("in flight")...)
		for _, p := range producers {
			p.put(durable("after"))
			accept(consumer.expect("after")...)
		}
		hub.agent(t).await("queue", "q", attributes{"msgDepth": 0})
	})
}

// The attach of the broker link fits only without the binding, at the client's router or at a relay.
func TestLongNamePassesSmallFrames(t *testing.T) {
	t.Parallel()
	for _, small := range []string{"A", "B"} {
		simulated(t, small, func(t *simulation) {
			name := strings.Repeat("q", 370)
			host, transit, access := interior(t, "A", storeSection(t), queueSection("q"), queueSection(name)), interior(t, "B"), interior(t, "X")
			for from, to := range map[*router]*router{transit: host, access: transit} {
				settings := attributes{"role": "inter-router"}
				if to.id == small {
					settings["maxFrameSize"] = 512
				}
				from.connectTo(to.listen(settings))
			}
			start(host, transit, access)
			awaitQueue(t, access.clients, "q")
			consumer := access.connect(t).receiver(name)
			access.publish(name, "before")
			accept(consumer.fetch("before"))
			host.agent(t).await("queue", name, attributes{"msgDepth": 0})
			t.network.Reset(simnet.Around(transit.id))
			access.publish(name, "after")
			consumer.fetch("after")
		})
	}
}
