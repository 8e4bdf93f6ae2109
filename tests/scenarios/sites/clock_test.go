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

// expectWaiting checks the depth of the queue ttl and the number of delayed messages in the queue delay.
func expectWaiting(t *Simulation, r *Router, living, delayed int) {
	t.Helper()
	got := map[any]any{}
	for _, row := range r.Query(t, "queue", "name", "msgDepth", "scheduledCount") {
		got[row["name"]] = row[map[any]string{"ttl": "msgDepth", "delay": "scheduledCount"}[row["name"]]]
	}
	if fmt.Sprint(got["ttl"], got["delay"]) != fmt.Sprint(living, delayed) {
		t.Errorf("%v messages live and %v are delayed, want %d and %d", got["ttl"], got["delay"], living, delayed)
	}
}

// QUEUE 13.11: the messages were stored under a right clock. The machines boot with a wrong one, which is then corrected.
func TestCorrectionAfterABootKeepsStoredTimes(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"interior", "cluster"} {
		for _, wrongBy := range []time.Duration{2 * time.Minute, -2 * time.Minute} {
			Simulated(t, fmt.Sprint(kind, ", wrong by ", wrongBy), func(t *Simulation) {
				hub := Interior(t, "hub")
				site := NewSpoke(hub, "site", kind, QueueSection("ttl"), QueueSection("delay"))
				Start(append(site.Members, hub)...)
				s := site.Host().Connect(t)
				s.Sender(Named, "ttl").Put(living("m", 6*time.Minute))
				s.Sender(Named, "delay").Put(Delayed("m", 360_000))
				end := time.Now().Add(6 * time.Minute)
				time.Sleep(3 * time.Minute)
				site.Kill()
				time.Sleep(time.Second)
				setClocks(wrongBy, site.Members...)
				Start(site.Members...)
				time.Sleep(20 * time.Second)
				setClocks(0, site.Members...)
				time.Sleep(time.Until(end) - 10*time.Second)
				expectWaiting(t, site.Host(), 1, 1)
				time.Sleep(20 * time.Second)
				if wrongBy < 0 { // the broker cannot know that the expiry time was right
					expectWaiting(t, site.Host(), 1, 0)
					time.Sleep(-wrongBy)
				}
				expectWaiting(t, site.Host(), 0, 0)
			})
		}
	}
}

// QUEUE 13.11: the broker's clock is corrected. Absolute times move only if their sender has shared that clock, also when the broker repeats the step at a start.
func TestAbsoluteTimesMoveOnlyWithTheirClock(t *testing.T) {
	t.Parallel()
	const duration = 5 * time.Minute
	for _, wrongBy := range []time.Duration{2 * time.Minute, -2 * time.Minute} {
		for _, crashes := range []bool{false, true} {
			Simulated(t, fmt.Sprint("wrong by ", wrongBy, ", crash ", crashes), func(t *Simulation) {
				r := Standalone(t, StoreSection(t), QueueSection("ttl"), QueueSection("delay"))
				setClocks(wrongBy, r)
				Start(r)
				s := r.Connect(t)
				withTTL, delayed, start := s.Sender(Named, "ttl"), s.Sender(Named, "delay"), time.Now()
				senders := []struct {
					ahead           time.Duration
					hasTTL, created bool
				}{{0, false, false}, {wrongBy, true, false}, {0, true, false}, {0, false, true}, {wrongBy, false, true}, {0, true, true}}
				for _, sender := range senders {
					now := start.Add(sender.ahead)
					m, end := Annotated("m", "x-opt-delivery-time", now.Add(duration).UnixMilli()), now.Add(duration)
					m.Header, m.Properties = &amqp.Header{Durable: true}, &amqp.Properties{}
					if sender.created {
						m.Properties.CreationTime = amqp.Some(amqp.Timestamp(now.UnixMilli()))
					}
					state := func(ttl time.Duration) {
						m.Properties.AbsoluteExpiryTime = amqp.Some(amqp.Timestamp(end.Add(ttl - duration).UnixMilli()))
						if sender.hasTTL {
							m.Header.TTL = amqp.Some(uint32(ttl.Milliseconds()))
						}
					}
					state(day)
					delayed.Put(m)
					m.MessageAnnotations = nil
					state(duration)
					withTTL.Put(m)
				}
				setClocks(0, r)
				time.Sleep(5 * time.Second)
				if crashes {
					KillAndWait(r)
					Start(r)
				}
				time.Sleep(time.Until(start.Add(duration)) - 10*time.Second)
				expectWaiting(t, r, len(senders), len(senders))
				time.Sleep(20 * time.Second)
				expectWaiting(t, r, 0, 0)
			})
		}
	}
}

// QUEUE 13.11: the sender shares the broker's slow clock. Qpid JMS would discard a message with the time that the sender has stated.
func TestKeptMessageDoesNotLookExpired(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), QueueSection("ttl"))
		setClocks(-3*day, r)
		Start(r)
		m, end := living("m", day), time.Now().Add(day)
		m.Properties = &amqp.Properties{AbsoluteExpiryTime: amqp.Some(amqp.Timestamp(end.Add(-3 * day).UnixMilli()))}
		r.Connect(t).Sender(Named, "ttl").Put(m)
		setClocks(0, r)
		time.Sleep(5 * time.Second)
		got := time.UnixMilli(int64(r.Connect(t).Receiver("ttl").Fetch("m").Message.Properties.AbsoluteExpiryTime.V))
		if got.Sub(end).Abs() > time.Second {
			t.Errorf("the consumer sees the expiry time %v, want %v", got, end)
		}
	})
}

// QUEUE 13.11: a step back, a clean restart, which also keeps a message that is not durable, and a step forward.
func TestStepsAroundARestartExpireNothing(t *testing.T) {
	t.Parallel()
	for _, durable := range []bool{true, false} {
		Simulated(t, fmt.Sprint("durable ", durable), func(t *Simulation) {
			r := Standalone(t, StoreSection(t), QueueSection("ttl"))
			setClocks(2*time.Hour, r)
			Start(r)
			m := living("m", 10*time.Minute)
			m.Header.Durable = durable
			r.Connect(t).Sender(Named, "ttl").Put(m)
			setClocks(0, r)
			time.Sleep(5 * time.Second)
			r.Process.Terminate(t)
			Start(r)
			setClocks(time.Hour, r)
			time.Sleep(5 * time.Second)
			r.Connect(t).Receiver("ttl").ExpectOnly("m")
		})
	}
}

// expiring returns a message with a ttl and an absolute-expiry-time, as Qpid JMS sends it under a clock that is ahead by so much.
func expiring(body string, ttl, ahead time.Duration) *amqp.Message {
	m := living(body, ttl)
	m.Properties = &amqp.Properties{AbsoluteExpiryTime: amqp.Some(amqp.Timestamp(time.Now().Add(ttl + ahead).UnixMilli()))}
	return m
}

// startShop starts a shop that forwards to a hub, and attaches a sender at the shop and a receiver at the hub.
func startShop(t *Simulation) (hub, shop *Router, out *Sender, in *Receiver) {
	hub = Interior(t, "hub", StoreSection(t), QueueSection("sales"))
	shop = Edge(t, "shop", StoreSection(t), ForwardingQueue("outbox", "sales", nil)).Join(hub)
	Start(hub, shop)
	out, in = shop.Connect(t).Sender(Named, "outbox"), hub.Connect(t).Receiver("sales")
	in.Grant(200)
	time.Sleep(5 * time.Second)
	return hub, shop, out, in
}

// QUEUE 14.7: all clocks are right, and the message expires in transit.
func TestSlowUplinkRevivesNoMessage(t *testing.T) {
	t.Parallel()
	for _, isSlowAtAttach := range []bool{false, true} {
		Simulated(t, fmt.Sprint("slow at the attach ", isSlowAtAttach), func(t *Simulation) {
			hub, _, out, in := startShop(t)
			if isSlowAtAttach {
				t.SlowDown(hub, 4*time.Second)
			}
			out.Put(Durable("first"))
			time.Sleep(15 * time.Second)
			if !isSlowAtAttach {
				t.SlowDown(hub, 4*time.Second)
			}
			out.Put(expiring("expired", 2*time.Second, 0), Durable("last"))
			time.Sleep(30 * time.Second)
			in.Check(in.Unread(), []string{"first", "last"})
		})
	}
}

// QUEUE 14.7: the clocks move apart after the attach. The messages are sent for longer than one link may last.
func TestClocksThatMoveApartExpireNoForwardedMessage(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		shop, hub time.Duration // the change of each clock
		repeats   bool          // the clocks change before each message, and not only before the first
		delay     time.Duration
	}{
		"the shop steps back":                {shop: -20 * time.Second},
		"the shop steps back by hours":       {shop: -2 * time.Hour},
		"the shop steps back on a slow path": {shop: -20 * time.Second, delay: time.Second},
		"the shop steps forward":             {shop: 20 * time.Second},
		"the shop falls behind slowly":       {shop: -200 * time.Millisecond, repeats: true},
		"the hub steps forward":              {hub: 20 * time.Second},
		"the hub steps back":                 {hub: -20 * time.Second},
		"the hub gets ahead slowly":          {hub: 200 * time.Millisecond, repeats: true},
	} {
		Simulated(t, name, func(t *Simulation) {
			const count = 100
			hub, shop, out, in := startShop(t)
			out.Put(Durable("first"))
			time.Sleep(3 * time.Second)
			t.SlowDown(hub, tt.delay)
			for i := range count {
				if i == 0 || tt.repeats {
					shop.Skew.Add(int64(tt.shop))
					hub.Skew.Add(int64(tt.hub))
				}
				out.Put(expiring("sale", 10*time.Second, time.Duration(shop.Skew.Load())))
				time.Sleep(4 * time.Second)
			}
			time.Sleep(time.Minute)
			if got := len(in.Unread()) - 1; got != count {
				t.Errorf("%d of %d messages have arrived", got, count)
			}
		})
	}
}

// QUEUE 14.7
func TestStepOfTheTargetExpiresNoMessageInTransit(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, _, out, in := startShop(t)
		out.Put(Durable("first"))
		time.Sleep(3 * time.Second)
		t.SlowDown(hub, 4*time.Second)
		out.Put(expiring("sale", 10*time.Second, 0))
		time.Sleep(time.Second)
		setClocks(20*time.Second, hub)
		time.Sleep(20 * time.Second)
		in.Check(in.Unread(), []string{"first", "sale"})
	})
}

// QUEUE 14.7: the attach response was slow, so its round trip cannot show a step of a few seconds. That of the next link does.
func TestOldLinkIsReplacedForANewRoundTrip(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, shop, out, in := startShop(t)
		speedUp := t.Network.Delay(func(from, to string) bool { return from == hub.ID && to == shop.ID }, 4*time.Second)
		out.Put(Durable("first"))
		time.Sleep(time.Minute)
		speedUp()
		setClocks(-4*time.Second, shop)
		time.Sleep(3 * time.Minute)
		out.Put(Durable("second"))
		time.Sleep(3 * time.Minute)
		out.Put(expiring("sale", 3*time.Second, -4*time.Second), Durable("last"))
		time.Sleep(10 * time.Second)
		in.Check(in.Unread(), []string{"first", "second", "sale", "last"})
	})
}

// QUEUE 14.7: two shops wait at a full queue, whose consumer is so slow that each link is old when it gets credit.
func TestOldLinkKeepsItsTurnAtAFullTarget(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const turns = 8
		hub := Interior(t, "hub", StoreSection(t), Section("queue", Attributes{"name": "sales", "maxCount": 1}))
		one := Edge(t, "one", StoreSection(t), ForwardingQueue("one.outbox", "sales", nil)).Join(hub)
		two := Edge(t, "two", StoreSection(t), ForwardingQueue("two.outbox", "sales", nil)).Join(hub)
		Start(hub, one, two)
		lasting, limited := one.Connect(t).Sender(Named, "one.outbox"), two.Connect(t).Sender(Named, "two.outbox")
		for range turns {
			lasting.Put(Durable("lasting"))
		}
		time.Sleep(5 * time.Second)
		limited.Put(expiring("limited", day, 0))
		in := hub.Connect(t).Receiver("sales")
		for range turns {
			time.Sleep(6 * time.Minute)
			for _, d := range in.Drain(1) {
				if Accept(d); d.Body() == "limited" {
					return
				}
			}
		}
		t.Errorf("the message with an expiry time was not among the first %d", turns)
	})
}

// QUEUE 14.7: the sender shares its site's wrong clock.
func TestForwardedMessageKeepsItsTimeToLive(t *testing.T) {
	t.Parallel()
	for _, wrongBy := range []time.Duration{0, -20 * time.Second, -2 * time.Hour, 2 * time.Hour} {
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

// An edit reaches only the leader. The clocks are corrected, and a member with the old file takes over.
func TestOldFileUndoesNoEditAfterAStep(t *testing.T) {
	t.Parallel()
	for _, wrongBy := range []time.Duration{-time.Hour, time.Hour} {
		Simulated(t, fmt.Sprint("wrong by ", wrongBy), func(t *Simulation) {
			limited := func(count int) string { return Section("queue", Attributes{"name": "limited", "maxCount": count}) }
			hub := Interior(t, "hub")
			site := NewSpoke(hub, "site", "cluster", limited(10))
			setClocks(wrongBy, site.Members...)
			Start(append(site.Members, hub)...)
			time.Sleep(time.Minute)
			leader := site.Host()
			leader.ReplaceSection(limited(10), limited(5))
			leader.Reload()
			leader.Agent(t).Await("queue", "limited", Attributes{"maxCount": 5})
			for _, ahead := range []time.Duration{wrongBy / 2, 0} {
				setClocks(ahead, site.Members...)
				time.Sleep(20 * time.Second)
			}
			site.TransferFrom(leader)
			time.Sleep(20 * time.Second)
			if got := site.Host().Query(t, "queue", "name", "maxCount")[0]["maxCount"]; fmt.Sprint(got) != "5" {
				t.Errorf("maxCount is %v after the failover, want 5", got)
			}
		})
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
