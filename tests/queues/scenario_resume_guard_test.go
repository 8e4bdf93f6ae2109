package queues

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// In these tests the client plays a restricted edge router, and attaches broker links itself (QUEUE 9.1).

var guardedHost = queuelink.NewHost("H", "broker")

// startGuardedHub returns a hub with the topic "site/news", and its port for restricted edge routers.
func startGuardedHub(t *simulation, neighbours ...*router) (hub *router, port int) {
	hub = interior(t, "H", storeSection(t), queueSection("site/q"), topicSection("site/news"),
		section("policy", attributes{"enableVhostPolicy": "yes"}), routerVhost("$default", `"sources": "*", "targets": "*"`),
		routerVhost("sites", `"sources": "site/*", "targets": "site/*, _$temp.*"`))
	port = hub.listen(attributes{"role": "edge", "policyVhost": "sites"})
	for _, n := range neighbours {
		n.join(hub)
	}
	start(hub)
	start(neighbours...)
	awaitQueue(t, hub.clients, "site/q")
	return hub, port
}

func atGuardedHost(name string) string {
	return queuelink.Address{Host: guardedHost, Queue: name}.String()
}

func asBrokerLink(b queuelink.Binding, c queuelink.TopicClient) linkOption {
	b.Binding = cmp.Or(b.Binding, "binding")
	return func(a *amqp.Attach) {
		a.Properties, a.DesiredCapabilities = b.AddTo(c.Properties("user")), queuelink.ResumeCapabilities
	}
}

func TestLeavingLinkEndsOnlyItsOwnTemporaryQueue(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := startGuardedHub(t)
		owner := hub.connect(t)
		name := owner.temporary("temporary-queue")
		hub.publish(name, "reply")
		dialAs(t, port, "E").session().sender(named, atGuardedHost(strings.TrimPrefix(name, "amqp:/")),
			asBrokerLink(queuelink.Binding{Router: "E", Leaving: true}, queuelink.TopicClient{Action: queuelink.Create})).expectRefusal()
		owner.receiver(name).expectOnly("reply")
	})
}

// Otherwise nothing would delete the queue.
func TestSuccessorOfACreatorMustCreateToo(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		_, port := startGuardedHub(t)
		s, to := dialAs(t, port, "E").session(), atGuardedHost(queuelink.TemporaryName("x", false, guardedHost))
		s.sender(named, to, asBrokerLink(queuelink.Binding{Router: "E"}, queuelink.TopicClient{Action: queuelink.Create})).put(text("reply"))
		s.sender(named, to, asBrokerLink(queuelink.Binding{Router: "E", Generation: 1}, queuelink.TopicClient{})).expectRefusal()
	})
}

func TestClaimLinkNeedsAConsumer(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		_, port := startGuardedHub(t)
		dialAs(t, port, "E").session().sender(named, queuelink.Address{Host: guardedHost, Claimant: "binding"}.String()).expectRefusal()
	})
}

func TestRestrictedEdgeCannotPassForARestartedRouter(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		access := interior(t, "X")
		hub, port := startGuardedHub(t, access)
		access.awaitOnline(hub)
		owner := dialAs(t, access.clients, "archive").session().receiver("site/news", durableSubscriber("sub"))
		hub.publish("site/news", "kept")
		dialAs(t, port, access.id).session().receiver(atGuardedHost("site/news"), durableSubscriber("sub"), asBrokerLink(
			queuelink.Binding{Router: access.id, Process: math.MaxUint64},
			queuelink.TopicClient{Container: "archive", Name: "sub", Action: queuelink.Unsubscribe},
		)).expectRefusal()
		owner.expectOnly("kept")
	})
}

// QUEUE 9.6: the flag says that an earlier release has run between the stop and the start.
func TestHandoverIsDroppedAfterAnEarlierRelease(t *testing.T) {
	t.Parallel()
	for name, want := range map[string][]string{"resumed": {"before", "after"}, "lapsed": {"after"}} {
		simulated(t, name, func(t *simulation) {
			hub, port := startGuardedHub(t)
			subscribe := func(b queuelink.Binding) *receiver {
				return dialAs(t, port, "E").session().receiver(atGuardedHost("site/news"), asBrokerLink(b, queuelink.TopicClient{Container: "c"}))
			}
			subscribe(queuelink.Binding{Router: "E"})
			hub.publish("site/news", "before")
			hub.process.Terminate(t)
			start(hub)
			hub.publish("site/news", "after")
			subscribe(queuelink.Binding{Router: "E", Generation: 1, Lapsed: name == "lapsed"}).expectOnly(want...)
		})
	}
}

// QUEUE 9.2: the router needs five seconds for its other links, and the relay gives up the consumer's meanwhile.
func TestQueueWaitsWhileARouterAttachesManyLinks(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := startGuardedHub(t)
		hub.publish("site/q", "held")
		s, to := dialAs(t, port, "E").session(), atGuardedHost("site/q")
		lost := s.receiver(to, asBrokerLink(queuelink.Binding{Router: "E"}, queuelink.TopicClient{}))
		lost.fetch("held")
		rival := hub.connect(t).receiver("site/q")
		rival.grant(1)
		s.conn.do(func() {
			s.conn.write(s.channel, &amqp.Detach{Handle: lost.handle, Closed: true, Error: &amqp.Error{Condition: queuelink.PathLost}})
		})
		for i := range 500 {
			b := queuelink.Binding{LinkID: queuelink.LinkID{Binding: fmt.Sprint(i)}, Router: "E", Generation: 1}
			s.sender(named, to, asBrokerLink(b, queuelink.TopicClient{}))
			time.Sleep(8 * time.Millisecond)
		}
		rival.check(rival.unread(), nil)
		rival.expect("held")
	})
}

// Without its properties, the inquiry would reach the broker as a sender that maxSenders has not counted.
func TestRelayKeepsPropertiesThatDoNotDecode(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		_, port := startGuardedHub(t)
		const arrays = 5000 // of 16 empty lists each, which is beyond the decoder's limit
		huge := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32([]byte{0xf0}, 5+3*arrays), arrays)
		huge = append(huge, "\xe0"+strings.Repeat("\x02\x10\x45", arrays)...)
		l := dialAs(t, port, "E").session().sender(named, atGuardedHost("site/q"),
			asBrokerLink(queuelink.Binding{Router: "E"}, queuelink.TopicClient{}), func(a *amqp.Attach) {
				v, _ := queuelink.Inquiry{LinkID: queuelink.LinkID{Binding: "lost"}}.AddTo(a.Properties).Value()
				a.Properties = amqp.AppendValue(nil, append(v.(amqp.Map), amqp.MapEntry{Key: amqp.Symbol("x"), Value: amqp.Raw(huge)}))
			})
		if l.within(time.Second, func() bool { return l.credit() > 0 }) {
			t.Error("the inquiry has got credit")
		}
	})
}

// The same would happen if the properties were dropped to fit the frame of the next hop.
func TestRelayRefusesAnInquiryThatDoesNotFit(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, hub := interior(t, "H", storeSection(t), queueSection("q")), interior(t, "X")
		hub.connectTo(host.listen(attributes{"role": "inter-router", "maxFrameSize": 512}))
		port := hub.listen(attributes{"role": "edge"})
		start(host, hub)
		hub.awaitOnline(host)
		for size, refused := range map[int]bool{10: false, 600: true} {
			l := dialAs(t, port, fmt.Sprint("E", size)).session().sender(named, atGuardedHost("q"), func(a *amqp.Attach) {
				a.Properties = queuelink.Inquiry{LinkID: queuelink.LinkID{Binding: "lost"}, Store: strings.Repeat("s", size)}.AddTo(nil)
			})
			if l.refused() != refused {
				t.Errorf("an inquiry of %d bytes: refused is %v", size, l.refused())
			}
		}
	})
}

// QUEUE 9.2: E joins the subscription of V's lost consumer, and resumes that link with another selector.
func TestResumedLinkCannotReplaceASubscriptionInUse(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := startGuardedHub(t)
		subscribe := func(c *session, id string, generation uint64, options ...linkOption) *receiver {
			b := queuelink.Binding{LinkID: queuelink.LinkID{Binding: id}, Router: id, Generation: generation}
			named := asBrokerLink(b, queuelink.TopicClient{Container: "app", Name: "s"})
			return c.receiver(atGuardedHost("site/news"), append(options, sharedSubscriber("s", true), named)...)
		}
		subscribe(dialAs(t, port, "V").session(), "V", 0)
		hub.publish("site/news", "kept")
		hub.process.Terminate(t)
		start(hub)
		other := dialAs(t, port, "E")
		subscribe(other.session(), "E", 0).expectAttached()
		t.expectError(subscribe(other.session(), "E", 1, withSelector("n > 2")).expectRefusal(), "qd:queue-unavailable")
		subscribe(dialAs(t, port, "V").session(), "V", 1).fetch("kept")
	})
}

// A leaving link may attach to a subscription that waits for another consumer.
func TestLeavingLinkCannotBecomeAConsumer(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := startGuardedHub(t)
		hub.archive("site/news")
		c, client := dialAs(t, port, "E"), queuelink.TopicClient{Container: "archive", Name: "site/news"}
		subscribe := func(b queuelink.Binding) *receiver {
			return c.session().receiver(atGuardedHost("site/news"), durableSubscriber("s"), asBrokerLink(b, client))
		}
		subscribe(queuelink.Binding{Router: "E", Leaving: true}).expectAttached()
		t.expectError(subscribe(queuelink.Binding{Router: "E", Generation: 1}).expectRefusal(), "amqp:link:stolen")
	})
}
