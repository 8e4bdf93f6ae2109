package sites

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

const day = 24 * time.Hour

func setClocks(ahead time.Duration, routers ...*Router) {
	for _, r := range routers {
		r.Skew.Store(int64(ahead))
	}
}

func living(body string, ttl time.Duration) *amqp.Message {
	m := Durable(body)
	m.Header.TTL = amqp.Some(uint32(ttl.Milliseconds()))
	return m
}

// QUEUE 13.11: times to live and delays have their length through a correction of the clock, and through a crash or failover after it.
func TestStepOfTheClockChangesNoDuration(t *testing.T) {
	t.Parallel()
	for _, wrongBy := range []time.Duration{-3 * day, 2 * time.Hour} {
		for _, kind := range []string{"interior", "cluster"} {
			for _, crashes := range []bool{false, true} {
				Simulated(t, fmt.Sprint(kind, ", wrong by ", wrongBy, ", crash ", crashes), func(t *Simulation) {
					hub := Interior(t, "hub")
					site := NewSpoke(hub, "site", kind, QueueSection("ttl"), QueueSection("delay"), Section("queue", Attributes{"name": "retry", "redeliveryDelay": 60_000}))
					setClocks(wrongBy, site.Members...)
					Start(append(site.Members, hub)...)
					hub.AwaitOnline(site.Host())
					s := hub.Connect(t)
					out, control := s.Sender(Named, "ttl"), s.Controller()
					out.Put(living("short", time.Minute), living("long", 2*time.Minute))
					s.Sender(Named, "delay").Put(Delayed("delayed", 60_000))
					hub.Publish("retry", "failed")
					FailDelivery(s.Receiver("retry").Fetch("failed"))
					x := control.Declare()
					x.Post(out, living("committed", time.Minute))
					time.Sleep(time.Second)
					setClocks(0, site.Members...)
					time.Sleep(5 * time.Second)
					x.Commit()
					out.Put(living("later", time.Minute))
					if crashes {
						host := site.Host()
						KillAndWait(host)
						Start(host)
					}
					time.Sleep(40 * time.Second)
					expect := func(ttl, scheduled int) {
						t.Helper()
						got := map[any]string{}
						for _, row := range site.Host().Query(t, "queue", "name", "msgDepth", "scheduledCount") {
							got[row["name"]] = fmt.Sprint(row["msgDepth"], row["scheduledCount"])
						}
						if want := fmt.Sprint(1, scheduled); got["ttl"] != fmt.Sprint(ttl, 0) || got["delay"] != want || got["retry"] != want {
							t.Fatalf("the depths and delayed messages are %v, want %d in ttl and %d delayed", got, ttl, scheduled)
						}
					}
					expect(4, 1)
					time.Sleep(30 * time.Second)
					expect(1, 0)
					time.Sleep(time.Minute)
					expect(0, 0)
				})
			}
		}
	}
}

// QUEUE 13.11: a machine without a battery starts far in the past. The correction must not add that to the times of its stored messages.
func TestMessagesFromTheFutureKeepTheirTimes(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), QueueSection("q"))
		Start(r)
		r.Connect(t).Sender(Named, "q").Put(living("old", time.Minute), Delayed("due", 60_000))
		r.Process.Terminate(t)
		setClocks(-3000*day, r)
		Start(r)
		r.Connect(t).Sender(Named, "q").Put(living("new", time.Hour))
		setClocks(0, r)
		time.Sleep(2 * time.Minute)
		r.Connect(t).Receiver("q").ExpectOnly("due", "new")
	})
}

// QUEUE 14.7: the sender shares its site's wrong clock.
func TestForwardedMessageKeepsItsTimeToLive(t *testing.T) {
	t.Parallel()
	for _, wrongBy := range []time.Duration{0, -2 * time.Hour, 2 * time.Hour} {
		for _, hasTTL := range []bool{false, true} {
			Simulated(t, fmt.Sprint("wrong by ", wrongBy, ", ttl ", hasTTL), func(t *Simulation) {
				hub := Interior(t, "hub", StoreSection(t), QueueSection("sales"))
				shop := Edge(t, "shop", StoreSection(t), ForwardingQueue("outbox", "sales", nil)).Join(hub)
				setClocks(wrongBy, shop)
				Start(hub, shop)
				m, end := Durable("sale"), time.Now().Add(time.Minute)
				if hasTTL {
					m = living("sale", time.Minute)
				}
				stated := amqp.Timestamp(end.Add(wrongBy).UnixMilli())
				m.Properties = &amqp.Properties{AbsoluteExpiryTime: amqp.Some(stated)}
				shop.Connect(t).Sender(Named, "outbox").Put(m, m)
				time.Sleep(50 * time.Second)
				d := hub.Connect(t).Receiver("sales").Fetch("sale")
				Accept(d)
				if got := d.Message.Properties.AbsoluteExpiryTime.V; int64(got) < end.UnixMilli() || (wrongBy >= 0 && got != stated) {
					t.Errorf("the message expires at %d, and its sender has stated %d", got, stated)
				}
				time.Sleep(20 * time.Second)
				hub.Connect(t).Receiver("sales").ExpectOnly()
			})
		}
	}
}

// An edit is applied under a fast clock. After its correction, a further edit arrives by a restart of all members.
func TestEditUnderAFastClockBlocksNoLaterOne(t *testing.T) {
	t.Parallel()
	for _, allAreWrong := range []bool{false, true} {
		Simulated(t, fmt.Sprint("all clocks ", allAreWrong), func(t *Simulation) {
			limited := func(count int) string { return Section("queue", Attributes{"name": "limited", "maxCount": count}) }
			c, _ := StartClusterAndAccess(t, limited(10))
			leader := c.AwaitLeader()
			if setClocks(30*day, leader); allAreWrong {
				setClocks(30*day, c.Members...)
			}
			time.Sleep(10 * time.Second)
			c.ReloadLeaderLast(leader, func(r *Router) { r.ReplaceSection(limited(10), limited(15)) })
			leader.Agent(t).Await("queue", "limited", Attributes{"maxCount": 15})
			setClocks(0, c.Members...)
			time.Sleep(10 * time.Second)
			for _, r := range c.Members {
				r.Process.Terminate(t)
				r.ReplaceSection(limited(15), limited(20))
			}
			Start(c.Members...)
			c.AwaitLeader().Agent(t).Await("queue", "limited", Attributes{"maxCount": 20})
		})
	}
}
