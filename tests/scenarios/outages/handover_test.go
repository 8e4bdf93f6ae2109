package outages

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// These tests cover what passes from a leader, a process or a site to the next (QUEUE 9.5, 9.6).

// The former leader does not close its connections, so the client's router learns of the new one first.
func TestLeaderIsReplacedWithoutNotice(t *testing.T) {
	t.Parallel()
	for name, cut := range map[string]func(*Simulation, *Cluster, *Router){
		"silent": func(t *Simulation, _ *Cluster, leader *Router) { t.Network.Block(simnet.Around(leader.ID)) },
		"in a minority": func(t *Simulation, c *Cluster, leader *Router) {
			for _, m := range c.Members {
				t.Network.Block(simnet.Between(leader.ID, m.ID))
			}
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			c, access := StartClusterAndAccess(t, QueueSection("q"))
			p, r := access.Connect(t).Sender(Named, "q"), access.Connect(t).Receiver("q")
			p.Put(Durable("held"))
			r.Fetch("held")
			r.Grant(100)
			time.Sleep(time.Second)
			cut(t, c, c.AwaitLeader())
			var sent []*Delivery
			for _, body := range Numbers(0, 60) {
				sent = append(sent, p.Send(Durable(body)))
				time.Sleep(100 * time.Millisecond)
			}
			for _, d := range sent {
				d.ExpectOutcome(amqp.CodeAccepted)
			}
			time.Sleep(10 * time.Second)
			r.Check(r.Unread(), Numbers(0, 60))
		})
	}
}

// The publishes wait for the commit that a durable subscription needs when the change starts.
func TestHandoverIncludesUncommittedPublishes(t *testing.T) {
	t.Parallel()
	for name, setUp := range map[string]func(*Simulation) (access *Router, change func()){
		"transfer": func(t *Simulation) (*Router, func()) {
			c, access := StartClusterAndAccess(t, TopicSection("news"))
			leader := c.AwaitLeader()
			return access, func() { c.TransferFrom(leader) }
		},
		"restart": func(t *Simulation) (*Router, func()) {
			host := Interior(t, "A", StoreSection(t), TopicSection("news"))
			access := Interior(t, "X").Join(host)
			Start(host, access)
			return access, func() { host.Process.Terminate(t); Start(host) }
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			t.DiskLatency = 5 * time.Millisecond
			access, change := setUp(t)
			AwaitTopic(t, access.Clients, "news")
			transient := access.Connect(t).Receiver("news", Subscriber)
			access.Connect(t).Receiver("news", DurableSubscriber("d")).ExpectAttached()
			p := access.Connect(t).Sender(Named, "news")
			time.Sleep(time.Second)
			var sent []*Delivery
			for _, body := range Numbers(0, 20) {
				sent = append(sent, p.Send(Durable(body)))
			}
			time.Sleep(2 * time.Millisecond)
			change()
			for _, d := range sent {
				d.ExpectOutcome(amqp.CodeAccepted)
			}
			time.Sleep(15 * time.Second)
			transient.ExpectOnly(Numbers(0, 20)...)
		})
	}
}

func TestMarkOfAnAnnotatedMessageIsNoFailure(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, Section("queue", Attributes{"name": "q", "maxDeliveryAttempts": 3}))
		access.Connect(t).Sender(Named, "q").Put(Durable("m"))
		r := access.Connect(t).Receiver("q")
		annotations := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x-opt-a"), Value: "b"}})
		r.Fetch("m").Settle(amqp.AppendModified(nil, true, false, annotations))
		held := r.Fetch("m")
		c.TransferFrom(c.AwaitLeader())
		time.Sleep(10 * time.Second)
		held.Settle(amqp.AppendModified(nil, true, false, nil))
		r.Fetch("m")
	})
}

// The first consumer's router is cut off, so it cannot claim its message at the promoted site.
func TestPromotedSiteMarksWhatMayHaveBeenDelivered(t *testing.T) {
	t.Parallel()
	for forced, want := range map[bool][]uint32{false: {1, 0}, true: {1, 1}} {
		Simulated(t, fmt.Sprint("forced=", forced), func(t *Simulation) {
			live := Interior(t, "A", Section("queue", Attributes{"name": "q", "generateQueueEvents": 2, "maxDeliveryAttempts": 1}))
			standby, access := Interior(t, "B").Join(live), Interior(t, "X").Join(live)
			FormSites(live, standby)
			Start(live, standby, access)
			AwaitQueue(t, access.Clients, "q")
			access.Connect(t).Sender(Named, "q").Put(Durable("held"), Durable("waiting"))
			access.Connect(t).Receiver("q").Fetch("held")
			time.Sleep(5 * time.Second) // until the replica has both
			if forced {
				live.Process.Kill()
			}
			manager := standby.Agent(t)
			manager.Must("PROMOTE", "queue", "q", Attributes{"force": forced})
			time.Sleep(4 * time.Second)
			t.Network.Block(simnet.Around("X"))
			manager.Await("queue", "q", Attributes{"site": "live"})
			time.Sleep(5 * time.Second)
			for i, d := range standby.Connect(t).Receiver("q").ExpectOnly("held", "waiting") {
				if got := d.Header().DeliveryCount; got != want[i] {
					t.Errorf("%q has the delivery-count %d, want %d", d.Body(), got, want[i])
				}
			}
		})
	}
}
