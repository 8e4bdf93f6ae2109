package queues

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
)

// QUEUE 7.7: the credit that short messages have earned covers more long ones than the publisher may have waiting in the broker.
func TestBurstOfLongMessagesWaitsForAStalledSubscriber(t *testing.T) {
	t.Parallel()
	const count = 240
	long := largeBody(300 << 10)
	for _, tt := range []struct {
		at      string
		kind    senderKind
		options []sendOption
	}{{"A", named, nil}, {"A", anonymous, nil}, {"E", named, nil}, {"E", named, []sendOption{presettled}}} {
		t.Run(fmt.Sprint(tt.at, "/", tt.kind, "/presettled=", tt.options != nil), func(t *testing.T) {
			simulate(t, time.Millisecond, func(t *simulation) {
				home := interior(t, "A", section("broker", attributes{"name": "broker", "maxMemory": "128M"}), section("topic", attributes{"name": "news"}))
				transit := interior(t, "B").join(home)
				routers := map[string]*router{"A": home, "E": edge(t, "E").join(transit)}
				start(home, transit, routers["E"])
				time.Sleep(10 * time.Second)
				in := home.connect(t).receiver("news", subscriber)
				in.expectAttached()
				out := routers[tt.at].connect(t).sender(tt.kind, "news")
				out.put(text("short"))
				accept(in.fetch("short"))

				var reader sync.WaitGroup
				reader.Go(func() {
					time.Sleep(20 * time.Second)
					for i := range count {
						in.grant(1)
						d := in.receive(1)[0]
						if id, _, _ := strings.Cut(d.body(), " "); id != fmt.Sprint(i) {
							t.Errorf("got the message %s, want %d", id, i)
							return
						}
						accept(d)
					}
				})
				defer reader.Wait()
				var sent []*delivery
				for i := range count {
					sent = append(sent, out.send(text(fmt.Sprint(i, " ", long)), tt.options...))
				}
				for _, d := range sent {
					if !d.presettled {
						d.expectOutcome(amqp.CodeAccepted)
					}
				}
			})
		})
	}
}

// Anonymous senders have the router's credit, so their messages wait in the router for a paused queue. All tenants share its connection to the broker.
func TestBacklogOfOneTenantDoesNotTouchAnother(t *testing.T) {
	t.Parallel()
	for name, links := range map[string]int{"tight": 1, "full": 8} {
		simulated(t, name, func(t *simulation) {
			r := standalone(t, section("queueTemplate", attributes{"prefix": "acme", "maxCount": 10}), section("queueTemplate", attributes{"prefix": "beta", "maxCount": 10}))
			r.settings = attributes{"messageMemory": "32M"}
			ports := map[string]int{}
			for _, tenant := range []string{"acme", "beta"} {
				ports[tenant] = r.listen(attributes{"multiTenant": true, "policyVhost": tenant})
			}
			start(r)
			s := dial(t, ports["beta"]).session()
			waiting := s.sender(anonymous, "paused")
			for i := range 30 {
				waiting.send(text(fmt.Sprint(i)), presettled)
			}
			long := text(largeBody(50 << 10))
			for range links {
				flood := dial(t, ports["acme"]).session().sender(anonymous, "paused")
				for flood.awaitCredit(); locked(flood.conn, flood.credit) > 0 && flood.deliveryCount < 250; {
					flood.send(long, presettled)
				}
			}
			out, in := s.sender(anonymous, "flowing"), s.receiver("flowing")
			in.acceptAll()
			for i := range 600 {
				out.send(text(fmt.Sprint(i)), presettled)
			}
			in.receive(600)
			time.Sleep(20 * time.Second)
			late := s.receiver("paused")
			late.acceptAll()
			late.receive(30)
		})
	}
}

// One connection between two routers carries a tenant's backlog in one direction, and another tenant's message of several frames in the other.
func TestBacklogForAnotherRouterDoesNotRefuseItsMessages(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a := interior(t, "A", section("queue", attributes{"name": "acme/paused", "maxCount": 10}))
		b := interior(t, "B", section("queue", attributes{"name": "beta/flowing"})).join(a)
		b.settings = attributes{"messageMemory": "16M"}
		beta := a.listen(attributes{"multiTenant": true, "policyVhost": "beta"})
		acme := b.listen(attributes{"multiTenant": true, "policyVhost": "acme"})
		start(a, b)
		time.Sleep(10 * time.Second)
		out := dial(t, beta).session().sender(anonymous, "flowing")
		out.awaitCredit()
		large := text(largeBody(150 << 10))
		out.send(large).expectOutcome(amqp.CodeAccepted)

		flood := dial(t, acme).session().sender(anonymous, "paused")
		flood.awaitCredit()
		long := text(largeBody(60 << 10))
		for range 249 {
			flood.send(long)
		}
		flood.send(long).expectOutcome(amqp.CodeRejected) // the backlog has reached three quarters of the limit
		out.send(large).expectOutcome(amqp.CodeAccepted)
	})
}

// QUEUE 9.3: messages that wait in the link to a paused topic survive a change of leader. Their loss in a long outage is reported.
func TestUnsentMessagesWaitOrAreReported(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"closed", "presettled"} {
		setUp := func(t *simulation) (*cluster, *router, *receiver) {
			c, access := startClusterAndAccess(t, section("topic", attributes{"name": "news", "maxCount": 10}))
			awaitTopic(t, access.clients, "news")
			r := access.connect(t).receiver("news", durableSubscriber("all"))
			r.expectAttached()
			out := access.connect(t).sender(anonymous, "news")
			for i := range 100 {
				out.send(durable(fmt.Sprint(i)), func(d *delivery) { d.presettled = how == "presettled" })
			}
			time.Sleep(time.Second)
			if how == "closed" {
				out.conn.close()
			}
			return c, access, r
		}
		simulated(t, how+"/transfer", func(t *simulation) {
			c, _, r := setUp(t)
			c.transferFrom(c.awaitLeader())
			time.Sleep(10 * time.Second)
			r.acceptAll()
			r.expect(numbers(0, 100)...)
		})
		simulated(t, how+"/outage", func(t *simulation) {
			c, access, _ := setUp(t)
			for _, m := range c.members {
				killAndWait(m)
			}
			time.Sleep(70 * time.Second)
			events := access.query(t, "event", "what", "count")
			if !slices.ContainsFunc(events, func(e attributes) bool { return e["what"] == "messages dropped" && matches(e["count"], 90) }) {
				t.Errorf("the events are %v, want 90 dropped messages", events)
			}
		})
	}
}

// QUEUE 7.7: one stalled user pauses all its topics, and their waiting messages share the publishers' quota.
func TestMessagesWaitForSeveralPausedTopics(t *testing.T) {
	t.Parallel()
	const topics, each = 16, 300
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, section("broker", attributes{"name": "broker", "maxMemory": "128M"}), section("topicTemplate", attributes{"prefix": "news"}))
		start(r)
		m, s := text(largeBody(20<<10)), r.connect(t)
		var subscribers []*receiver
		var publishers sync.WaitGroup
		defer publishers.Wait()
		for i := range topics {
			in := s.receiver(fmt.Sprint("news.", i), subscriber)
			in.expectAttached()
			subscribers = append(subscribers, in)
		}
		for i := range topics {
			out := r.connect(t).sender(named, fmt.Sprint("news.", i))
			publishers.Go(func() {
				for range each {
					out.send(m, presettled)
				}
			})
		}
		time.Sleep(20 * time.Second)
		for _, in := range subscribers {
			in.acceptAll()
		}
		for _, in := range subscribers {
			in.receive(each)
		}
	})
}

// QUEUE 3.3: a queue revokes credit that short messages have earned, when its subscription is nearly full. go-amqp takes a revocation
// behind its messages for unlimited credit. Other clients obey it, and must do so before they fill the router's memory.
func TestRevocationLosesNoMessageOfAClientThatIsSending(t *testing.T) {
	t.Parallel()
	const filling, short = 230, 600
	for name, tt := range map[string]struct {
		open             func(*simulation, int, string) func(context.Context, string) error
		publishers, long int
		latency, pace    time.Duration
	}{
		"go-amqp":           {openGoAMQPPublisher, 1, 1000, 20 * time.Millisecond, time.Millisecond},
		"go-amqp, far away": {openGoAMQPPublisher, 1, 1000, 100 * time.Millisecond, 50 * time.Millisecond},
		"obedient":          {openPublisher, 3, 300, time.Millisecond, 10 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, tt.latency, func(t *simulation) {
				home := interior(t, "A", section("broker", attributes{"name": "broker", "maxMemory": "64M"}), section("topic", attributes{"name": "news"}))
				site := edge(t, "E").join(home)
				site.settings = attributes{"messageMemory": "64M"}
				start(home, site)
				site.awaitOnline(home)
				in := home.connect(t).receiver("news", subscriber)
				in.expectAttached()
				long, first := strings.Repeat("a", 100<<10), home.connect(t).sender(named, "news")
				for range filling {
					first.put(text(long))
				}
				var publishers sync.WaitGroup
				defer publishers.Wait()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				for range tt.publishers {
					send := tt.open(t, site.clients, "news")
					publishers.Go(func() {
						for i := range short + tt.long {
							body := long
							if i < short {
								body = "short"
							}
							time.Sleep(tt.pace)
							if err := send(ctx, body); err != nil {
								t.Errorf("message %d: %v", i, err)
								return
							}
						}
					})
				}
				time.Sleep(6 * time.Minute)
				in.acceptAll()
				for range filling + tt.publishers*(short+tt.long) {
					in.receive(1)
				}
			})
		})
	}
}

// QUEUE 3.3: an idle go-amqp sender starts while a revocation is on its way to it, and a third of the router's memory is in use.
func TestSenderRegainsCreditWhileMemoryIsTight(t *testing.T) {
	t.Parallel()
	simulate(t, 20*time.Millisecond, func(t *simulation) {
		r := standalone(t, section("queue", attributes{"name": "q", "flowStopCount": 3, "flowResumeCount": 1}))
		r.settings = attributes{"messageMemory": "64M"}
		start(r)
		send, other := openGoAMQPPublisher(t, r.clients, "q"), r.connect(t).sender(named, "q")
		for i := range 22 {
			r.connect(t).receiver(fmt.Sprint("slow", i)).expectAttached()
			r.connect(t).sender(named, fmt.Sprint("slow", i)).send(text(strings.Repeat("b", 1<<20)))
		}
		time.Sleep(2 * time.Second)
		for range 5 {
			other.send(text("stop"), presettled)
		}
		time.Sleep(10 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		for sent := 1; send(ctx, strings.Repeat("a", 20<<10)) == nil; sent++ {
			if time.Sleep(time.Millisecond); sent > 250 {
				t.Fatal("the sender has exceeded all the credit that it ever had")
			}
		}
	})
}

// QUEUE 3.3: a sender that is busy with one shard does not keep the credit that another has revoked.
func TestSenderLosesTheCreditOfAPausedShard(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		small := interior(t, "A", section("queue", attributes{"name": "q", "flowStopCount": 20, "flowResumeCount": 10}))
		large := interior(t, "B", queueSection("q"))
		access := interior(t, "X").join(small, large)
		start(small, large, access)
		time.Sleep(20 * time.Second)
		out := access.connect(t).sender(named, "q")
		time.Sleep(time.Second)
		for range 120 {
			out.send(text("steady"))
			time.Sleep(20 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		var batch []*delivery
		for range 1000 {
			batch = append(batch, out.send(text("batch")))
		}
		for _, d := range batch {
			d.expectOutcome(amqp.CodeAccepted)
		}
	})
}

// openPublisher returns a function that sends a presettled message once there is credit.
func openPublisher(t *simulation, port int, address string) func(context.Context, string) error {
	l := dial(t, port).session().sender(named, address)
	return func(ctx context.Context, body string) error {
		for !l.within(time.Second, func() bool { return l.credit() > 0 }) {
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}
		l.send(text(body), presettled)
		return nil
	}
}

// openGoAMQPPublisher is openPublisher with go-amqp.
func openGoAMQPPublisher(t *simulation, port int, address string) func(context.Context, string) error {
	socket, err := t.dial(port)
	if err != nil {
		t.Fatal(err)
	}
	c, err := goamqp.NewConn(t.Context(), socket, &goamqp.ConnOptions{IdleTimeout: -1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	s, err := c.NewSession(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	l, err := s.NewSender(t.Context(), address, &goamqp.SenderOptions{SettlementMode: goamqp.SenderSettleModeSettled.Ptr()})
	if err != nil {
		t.Fatal(err)
	}
	return func(ctx context.Context, body string) error { return l.Send(ctx, &goamqp.Message{Value: body}, nil) }
}
