package queues

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// These tests cover what passes from a leader, a process or a site to the next (QUEUE 9.5, 9.6).

// The former leader does not close its connections, so the client's router learns of the new one first.
func TestLeaderIsReplacedWithoutNotice(t *testing.T) {
	t.Parallel()
	for name, cut := range map[string]func(*simulation, *cluster, *router){
		"silent": func(t *simulation, _ *cluster, leader *router) { t.network.Block(simnet.Around(leader.id)) },
		"in a minority": func(t *simulation, c *cluster, leader *router) {
			for _, m := range c.members {
				t.network.Block(simnet.Between(leader.id, m.id))
			}
		},
	} {
		simulated(t, name, func(t *simulation) {
			c, access := startClusterAndAccess(t, queueSection("q"))
			p, r := access.connect(t).sender(named, "q"), access.connect(t).receiver("q")
			p.put(durable("held"))
			r.fetch("held")
			r.grant(100)
			time.Sleep(time.Second)
			cut(t, c, c.awaitLeader())
			var sent []*delivery
			for _, body := range numbers(0, 60) {
				sent = append(sent, p.send(durable(body)))
				time.Sleep(100 * time.Millisecond)
			}
			for _, d := range sent {
				d.expectOutcome(amqp.CodeAccepted)
			}
			time.Sleep(10 * time.Second)
			r.check(r.unread(), numbers(0, 60))
		})
	}
}

// The publishes wait for the commit that a durable subscription needs when the change starts.
func TestHandoverIncludesUncommittedPublishes(t *testing.T) {
	t.Parallel()
	for name, setUp := range map[string]func(*simulation) (access *router, change func()){
		"transfer": func(t *simulation) (*router, func()) {
			c, access := startClusterAndAccess(t, topicSection("news"))
			leader := c.awaitLeader()
			return access, func() { c.transferFrom(leader) }
		},
		"restart": func(t *simulation) (*router, func()) {
			host := interior(t, "A", storeSection(t), topicSection("news"))
			access := interior(t, "X").join(host)
			start(host, access)
			return access, func() { host.process.Terminate(t); start(host) }
		},
	} {
		simulated(t, name, func(t *simulation) {
			t.diskLatency = 5 * time.Millisecond
			access, change := setUp(t)
			awaitTopic(t, access.clients, "news")
			transient := access.connect(t).receiver("news", subscriber)
			access.connect(t).receiver("news", durableSubscriber("d")).expectAttached()
			p := access.connect(t).sender(named, "news")
			time.Sleep(time.Second)
			var sent []*delivery
			for _, body := range numbers(0, 20) {
				sent = append(sent, p.send(durable(body)))
			}
			time.Sleep(2 * time.Millisecond)
			change()
			for _, d := range sent {
				d.expectOutcome(amqp.CodeAccepted)
			}
			time.Sleep(15 * time.Second)
			transient.expectOnly(numbers(0, 20)...)
		})
	}
}

func TestMarkOfAnAnnotatedMessageIsNoFailure(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, section("queue", attributes{"name": "q", "maxDeliveryAttempts": 3}))
		access.connect(t).sender(named, "q").put(durable("m"))
		r := access.connect(t).receiver("q")
		annotations := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x-opt-a"), Value: "b"}})
		r.fetch("m").settle(amqp.AppendModified(nil, true, false, annotations))
		held := r.fetch("m")
		c.transferFrom(c.awaitLeader())
		time.Sleep(10 * time.Second)
		held.settle(amqp.AppendModified(nil, true, false, nil))
		r.fetch("m")
	})
}

// The first consumer's router is cut off, so it cannot claim its message at the promoted site.
func TestPromotedSiteMarksWhatMayHaveBeenDelivered(t *testing.T) {
	t.Parallel()
	for forced, want := range map[bool][]uint32{false: {1, 0}, true: {1, 1}} {
		simulated(t, fmt.Sprint("forced=", forced), func(t *simulation) {
			live := interior(t, "A", section("queue", attributes{"name": "q", "generateQueueEvents": 2, "maxDeliveryAttempts": 1}))
			standby, access := interior(t, "B").join(live), interior(t, "X").join(live)
			formSites(live, standby)
			start(live, standby, access)
			awaitQueue(t, access.clients, "q")
			access.connect(t).sender(named, "q").put(durable("held"), durable("waiting"))
			access.connect(t).receiver("q").fetch("held")
			time.Sleep(5 * time.Second) // until the replica has both
			if forced {
				live.process.Kill()
			}
			manager := standby.agent(t)
			manager.must("PROMOTE", "queue", "q", attributes{"force": forced})
			time.Sleep(4 * time.Second)
			t.network.Block(simnet.Around("X"))
			manager.await("queue", "q", attributes{"site": "live"})
			time.Sleep(5 * time.Second)
			for i, d := range standby.connect(t).receiver("q").expectOnly("held", "waiting") {
				if got := d.header().DeliveryCount; got != want[i] {
					t.Errorf("%q has the delivery-count %d, want %d", d.body(), got, want[i])
				}
			}
		})
	}
}
