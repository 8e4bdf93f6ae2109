package server

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/broker"
)

// A topicClient is a client connection with one session.
type topicClient struct {
	t       *testing.T
	ctx     context.Context
	conn    *goamqp.Conn
	session *goamqp.Session
}

func newTopicClient(t *testing.T, r *testServer, listener, container string) *topicClient {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	conn := must(r.client(listener, &goamqp.ConnOptions{ContainerID: container}))(t)
	return &topicClient{t, ctx, conn, must(conn.NewSession(ctx, nil))(t)}
}

func (c *topicClient) subscribe(topic string, o *goamqp.ReceiverOptions) *goamqp.Receiver {
	c.t.Helper()
	return must(c.session.NewReceiver(c.ctx, topic, o))(c.t)
}

func (c *topicClient) publish(topic string, numbers ...int64) {
	c.t.Helper()
	sender := must(c.session.NewSender(c.ctx, topic, nil))(c.t)
	for _, n := range numbers {
		if err := sender.Send(c.ctx, numberedMessage(n), nil); err != nil {
			c.t.Fatalf("publishing %d to %s: %v", n, topic, err)
		}
	}
	sender.Close(c.ctx)
}

func numberedMessage(n int64) *goamqp.Message {
	return &goamqp.Message{Header: &goamqp.MessageHeader{Durable: true}, ApplicationProperties: map[string]any{"n": n}, Value: n}
}

// expect receives and accepts the given messages, in that order.
func (c *topicClient) expect(r *goamqp.Receiver, numbers ...int64) {
	c.t.Helper()
	for _, want := range numbers {
		m := must(r.Receive(c.ctx, nil))(c.t)
		if m.Value != want {
			c.t.Fatalf("received %v, want %d of %v", m.Value, want, numbers)
		}
		r.AcceptMessage(c.ctx, m)
	}
}

func durableSubscription(name string, filters ...goamqp.LinkFilter) *goamqp.ReceiverOptions {
	return &goamqp.ReceiverOptions{Name: name, SourceDurability: goamqp.DurabilityUnsettledState, SourceExpiryPolicy: goamqp.ExpiryPolicyNever, Filters: filters}
}

func wantCondition(t *testing.T, what string, err error, want goamqp.ErrCond) {
	t.Helper()
	var e *goamqp.Error
	if !errors.As(err, &e) || e.Condition != want {
		t.Errorf("%s: got %v, want %s", what, err, want)
	}
}

// awaitSubscriptions waits until the broker's subscriptions are the given ones, each as "topic name consumers messages".
func (r *testServer) awaitSubscriptions(want ...string) {
	r.t.Helper()
	var got []string
	defer func() {
		if r.t.Failed() {
			r.t.Logf("the subscriptions are %q", got)
		}
	}()
	eventually(r.t, fmt.Sprintf("the subscriptions %q", want), func() bool {
		got = nil
		for _, s := range r.Broker("broker").List(broker.KindSubscription, "").Subscriptions() {
			got = append(got, fmt.Sprintf("%s %s %d %d", s.Definition.Subscription.Topic, s.Definition.Subscription.Name, s.Consumers, s.Count))
		}
		return slices.Equal(got, want)
	})
}

// atEachListener runs a test at an edge router, at the broker's own router and at a listener of role broker.
func atEachListener(t *testing.T, sections string, test func(t *testing.T, host *testServer, connect func(container string) *topicClient)) {
	for _, way := range []string{"edge", "router", "broker"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			host := start(t, section("router", "mode: interior", "id: A")+listenerL+brokerListener()+loopback("edges", "role: edge")+
				section("broker", "dataDir: "+t.TempDir())+section("queue", "name: ready")+sections)
			at, listener := host, "l"
			switch way {
			case "edge":
				at = start(t, section("router", "mode: edge", "id: E")+listenerL+connectorTo(host, "edges", "role: edge"))
			case "broker":
				listener = "b"
			}
			newTopicClient(t, at, listener, "probe").subscribe("ready", nil)
			eventually(t, "the router to know the directory", func() bool { return host.storedQueue("ready").Consumers == 1 })
			test(t, host, func(container string) *topicClient { return newTopicClient(t, at, listener, container) })
		})
	}
}

var newsTopics = section("topic", "name: news") + section("topicTemplate", "prefix: t")

func TestTopicCopiesToMatchingSubscribers(t *testing.T) {
	atEachListener(t, newsTopics, func(t *testing.T, host *testServer, connect func(string) *topicClient) {
		a, b := connect("a"), connect("b")
		for _, topic := range []string{"news", "t.x"} {
			a.publish(topic, 0) // accepted without a subscriber
			all := a.subscribe(topic, nil)
			even := b.subscribe(topic, &goamqp.ReceiverOptions{Filters: []goamqp.LinkFilter{goamqp.NewSelectorFilter("n = 2 OR n = 4")}})
			foreign := a.subscribe(topic, &goamqp.ReceiverOptions{Filters: []goamqp.LinkFilter{goamqp.NewLinkFilter("no-local", 0x468C00000003, []any{})}})
			a.publish(topic, 1, 2)
			b.publish(topic, 3, 4)
			a.expect(all, 1, 2, 3, 4)
			b.expect(even, 2, 4)
			a.expect(foreign, 3, 4)
			for _, r := range []*goamqp.Receiver{all, even, foreign} {
				r.Close(a.ctx)
			}
			host.awaitSubscriptions()
		}
		eventually(t, "the unused template topic to be deleted", func() bool { return len(host.Broker("broker").Topics()) == 1 })
	})
}

func TestDurableSubscriptionLifecycle(t *testing.T) {
	atEachListener(t, newsTopics, func(t *testing.T, host *testServer, connect func(string) *topicClient) {
		publisher, c := connect("publisher"), connect("app")
		c.subscribe("news", durableSubscription("s"))
		other := durableSubscription("s", goamqp.NewSelectorFilter("n > 5")) // the same request would take the subscription over
		_, err := connect("app").session.NewReceiver(c.ctx, "news", other)
		wantCondition(t, "a second consumer", err, goamqp.ErrCondResourceLocked)
		leave := func(want string) {
			t.Helper()
			c.conn.Close()
			host.awaitSubscriptions(want)
			c = connect("app")
		}
		leave("news s 0 0")
		publisher.publish("news", 1, 2)
		c.expect(c.subscribe("news", durableSubscription("s")), 1)
		leave("news s 0 1")

		c.subscribe("news", durableSubscription("s", goamqp.NewSelectorFilter("n > 5"))) // another selector starts afresh
		publisher.publish("news", 3, 7)
		leave("news s 0 1")
		r := c.subscribe("t.other", durableSubscription("s"))
		host.awaitSubscriptions("t.other s 1 0")
		if err := r.Close(c.ctx); err != nil {
			t.Fatal(err)
		}
		host.awaitSubscriptions()
	})
}

func TestSharedSubscriptionEndsWithItsLastConsumer(t *testing.T) {
	atEachListener(t, newsTopics, func(t *testing.T, host *testServer, connect func(string) *topicClient) {
		a, b := connect("a"), connect("b")
		shared := func(name string) *goamqp.ReceiverOptions {
			return &goamqp.ReceiverOptions{Name: name, Credit: -1, SourceCapabilities: []string{"topic", "shared", "global"}}
		}
		first, second := a.subscribe("news", shared("work|1")), b.subscribe("news", shared("work|2"))
		a.publish("news", 1, 2)
		host.awaitSubscriptions("news work 2 2")
		first.IssueCredit(1)
		a.expect(first, 1)
		first.Close(a.ctx)
		second.IssueCredit(1)
		b.expect(second, 2)
		second.Close(b.ctx)
		host.awaitSubscriptions()
	})
}

// dialWithFrames connects, exchanges protocol headers and sends the frames.
func dialWithFrames(t *testing.T, r *testServer, listener string, frames ...amqp.Performative) net.Conn {
	t.Helper()
	nc := r.dialTo(listener)
	out := slices.Clone(amqp.HeaderAMQP[:])
	for _, p := range frames {
		out = amqp.AppendFrame(out, amqp.FrameAMQP, 0, p)
	}
	must(nc.Write(out))(t)
	must(io.ReadFull(nc, make([]byte, len(amqp.HeaderAMQP))))(t)
	return nc
}

// unsubscribeByName does what a JMS client does: it attaches without a source, and closes the link. It returns the address of the
// source in the answer, and the error of the detach.
func unsubscribeByName(t *testing.T, r *testServer, listener, container, name string) (topic string, err *amqp.Error) {
	t.Helper()
	nc := dialWithFrames(t, r, listener, &amqp.Open{ContainerID: container}, &amqp.Begin{IncomingWindow: 9, OutgoingWindow: 9},
		&amqp.Attach{Name: name, Role: amqp.RoleReceiver, Target: &amqp.Target{}})
	for {
		switch p := readFrame(t, nc).(type) {
		case *amqp.Attach:
			if p.Source != nil {
				topic = p.Source.Address.V
				must(nc.Write(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, &amqp.Detach{Closed: true})))(t)
			}
		case *amqp.Detach:
			return topic, p.Error
		}
	}
}

func TestSubscriptionSurvivesRestartAndObeysPolicy(t *testing.T) {
	t.Parallel()
	for _, listener := range []string{"l", "b"} {
		conf := listenerL + brokerListener() + section("broker", "dataDir: "+t.TempDir()) + newsTopics
		r := start(t, conf)
		c := newTopicClient(t, r, listener, "app")
		c.subscribe("news", durableSubscription("open"))
		c.subscribe("t.secret", durableSubscription("closed"))
		c.conn.Close()
		newTopicClient(t, r, listener, "publisher").publish("t.secret", 1)
		r.Close()

		r = start(t, conf+section("policy", "enableVhostPolicy: yes")+
			section("vhost", "hostname: $default", `groups: {`+"\n"+`"all": {"users": "*", "remoteHosts": "*", "sources": "news"}`+"\n}"))
		r.awaitSubscriptions("news open 0 0", "t.secret closed 0 1")
		c = newTopicClient(t, r, listener, "app")
		c.subscribe("news", nil).Close(c.ctx) // the broker is online
		_, err := c.session.NewReceiver(c.ctx, "news", durableSubscription("closed"))
		wantCondition(t, "replacing a subscription to a denied topic", err, goamqp.ErrCondUnauthorizedAccess)
		if _, e := unsubscribeByName(t, r, listener, "app", "closed"); e == nil || e.Condition != amqp.ErrCondUnauthorizedAccess {
			t.Errorf("unsubscribing from a denied topic at %s: %v", listener, e)
		}
		if topic, e := unsubscribeByName(t, r, listener, "another", "open"); topic != "" || e == nil {
			t.Errorf("another container found the subscription at %s: %q, %v", listener, topic, e)
		}
		if topic, e := unsubscribeByName(t, r, listener, "app", "open"); topic != "news" || e != nil {
			t.Errorf("unsubscribing at %s: %q, %v", listener, topic, e)
		}
		r.awaitSubscriptions("t.secret closed 0 1")
	}
}

func TestFullSubscriptionBlocksOrDrops(t *testing.T) {
	r := start(t, listenerL+section("topic", "name: block", "maxSize: 100", "flowStopSize: 0")+
		section("topic", "name: drop", "maxCount: 2", "slowSubscriberPolicy: drop")+section("topic", "name: wait", "maxCount: 2"))
	c := newTopicClient(t, r, "l", "c")
	idle := func(topic, name string, filters ...goamqp.LinkFilter) *goamqp.Receiver {
		o := durableSubscription(name, filters...)
		o.Credit = -1
		return c.subscribe(topic, o)
	}
	idle("block", "b1", goamqp.NewSelectorFilter("n = 2"))
	idle("block", "b2")
	sender := must(c.session.NewSender(c.ctx, "block", nil))(t)
	large := func(n int64) error {
		m := numberedMessage(n)
		m.Value = strings.Repeat("x", 50)
		return sender.Send(c.ctx, m, nil)
	}
	if err := large(1); err != nil {
		t.Fatal(err)
	}
	wantCondition(t, "a message that fits one of two subscriptions", large(2), goamqp.ErrCondResourceLimitExceeded)

	idle("drop", "d")
	c.publish("drop", 1, 2, 3, 4, 5)
	if lost := r.storedQueue("drop/$sub/c/d").Refused; lost != 3 {
		t.Errorf("the full subscription counts %d lost messages, want 3", lost)
	}

	slow := idle("wait", "w")
	sender = must(c.session.NewSender(c.ctx, "wait", nil))(t)
	done := make(chan error, 1)
	go func() {
		var err error
		for n := range int64(5) {
			err = errors.Join(err, sender.Send(c.ctx, numberedMessage(n), nil))
		}
		done <- err
	}()
	r.awaitSubscriptions("block b1 1 0", "block b2 1 1", "drop d 1 2", "wait w 1 2")
	slow.IssueCredit(5)
	c.expect(slow, 0, 1, 2, 3, 4)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestTemporaryNodesEndWithTheirCreator(t *testing.T) {
	atEachListener(t, "", func(t *testing.T, host *testServer, connect func(string) *topicClient) {
		owner, other := connect("owner"), connect("other")
		var creators []*goamqp.Sender
		create := func(capability string) string {
			l := must(owner.session.NewSender(owner.ctx, "", &goamqp.SenderOptions{DynamicAddress: true, TargetCapabilities: []string{capability}}))(t)
			creators = append(creators, l)
			return l.Address()
		}
		queue, topic := create("temporary-queue"), create("temporary-topic")
		other.publish(queue, 1) // there is no consumer yet
		m := numberedMessage(2)
		m.Properties = &goamqp.MessageProperties{To: &queue}
		if err := must(other.session.NewSender(other.ctx, "", nil))(t).Send(other.ctx, m, nil); err != nil {
			t.Fatal(err)
		}
		owner.expect(owner.subscribe(queue, nil), 1, 2)
		first, second := owner.subscribe(topic, nil), owner.subscribe(topic, nil)
		other.publish(topic, 3, 4)
		owner.expect(first, 3, 4)
		owner.expect(second, 3, 4)
		if err := creators[1].Close(owner.ctx); err != nil {
			t.Fatal(err)
		}
		_, err := second.Receive(owner.ctx, nil)
		wantCondition(t, "a subscriber after the creator has left", err, goamqp.ErrCondResourceDeleted)
		owner.conn.Close()
		eventually(t, "only the configured queue to remain", func() bool { return len(host.Broker("broker").Queues()) == 1 })
		_, err = other.session.NewReceiver(other.ctx, queue, nil)
		wantCondition(t, "a receiver of the deleted queue", err, goamqp.ErrCondNotFound)
	})
}

func TestTopicManagement(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+section("queue", "name: q"))
	check := func(args, want string) {
		t.Helper()
		if got := r.manage(args); !strings.Contains(got, want) {
			t.Errorf("%s:\n%s\nwant %s", args, got, want)
		}
	}
	check("create --type topic --name news maxCount=10", `"slowSubscriberPolicy": "block"`)
	check("create --type topic --name q", "already exists")
	check("read --type queue --name news", "There is no queue")
	c := newTopicClient(t, r, "l", "app")
	c.subscribe("news", durableSubscription("kept"))
	c.subscribe("news", durableSubscription("deleted"))
	c.conn.Close()
	newTopicClient(t, r, "l", "publisher").publish("news", 1)
	check("read --type topic --name news", `"msgDepth": 2`)
	check("read --type subscription --name news/$sub/app/kept", `"subscriptionName": "kept"`)
	check("update --type queue --name news/$sub/app/kept maxCount=1", "update the topic")
	check("update --type topic --name news maxCount=20", `"flowStopCount": 16`)
	check("read --type queue --name news/$sub/app/kept", `"maxCount": 20`)
	check("delete --type topic --name news ifEmpty=true", "have 2 messages")
	check("delete --type subscription --name news/$sub/app/deleted ifEmpty=true", `The subscription "news/$sub/app/deleted" has 1 message`)
	check("delete --type topic --name news ifUnused=true", "and ifUnused requires")
	r.awaitSubscriptions("news deleted 0 1", "news kept 0 1")
	r.manage("delete --type subscription --name news/$sub/app/deleted ifEmpty=no")
	r.awaitSubscriptions("news kept 0 1")
	check("update --type topic --name news subscriptionExpirySeconds=1", "would drop up to 1 message")
	check("update --type topic --name news slowSubscriberPolicy=drop subscriptionExpirySeconds=1 ifEmpty=no", `"drop"`)
	r.awaitSubscriptions()
	c = newTopicClient(t, r, "l", "app")
	subscriber := c.subscribe("news", nil)
	r.manage("delete --type topic --name news")
	_, err := subscriber.Receive(c.ctx, nil)
	wantCondition(t, "a subscriber of a deleted topic", err, goamqp.ErrCondResourceDeleted)
}

func TestReloadKeepsTopicWithMessages(t *testing.T) {
	conf := listenerL + section("broker")
	r := start(t, conf)
	r.mustReload(conf + section("topic", "name: news") + section("topic", "name: empty"))
	c := newTopicClient(t, r, "l", "app")
	c.subscribe("news", &goamqp.ReceiverOptions{Credit: -1})
	c.publish("news", 1)
	r.Reload(parse(t, conf))
	r.awaitLog("so the topic is kept")
	r.awaitSubscriptions("news  1 1")
	if topics := r.Broker("broker").Topics(); len(topics) != 1 {
		t.Errorf("%d topics remain after their sections were removed, want only the one with a message", len(topics))
	}
}

func TestReloadKeepsTopicWithDurableSubscription(t *testing.T) {
	t.Parallel()
	for name, rest := range map[string]string{
		"stored":         section("broker", "dataDir: "+t.TempDir()),
		"default broker": "",
	} {
		t.Run(name, func(t *testing.T) {
			with := listenerL + rest + section("topic", "name: $news")
			r := start(t, with)
			c := newTopicClient(t, r, "l", "app")
			c.publish("$news", 0) // the broker is online
			c.subscribe("$news", durableSubscription("s"))
			c.conn.Close()
			r.awaitSubscriptions("$news s 0 0")

			r.mustReload(listenerL + rest)
			r.awaitLog("so the topic is kept until that changes. To delete it now, run qdmanage -r " + r.cfg.Router().Str("id") + " delete --type topic --identity 'broker/$news'")
			c = newTopicClient(t, r, "l", "app")
			c.publish("$news", 1)
			r.mustReload(with)
			c.publish("$news", 2)
			c.expect(c.subscribe("$news", durableSubscription("s")), 1, 2)

			r.mustReload(listenerL + rest)
			r.manage("delete --type topic --identity broker/$news ifEmpty=no")
			if rest == "" {
				eventually(t, "the default broker to be closed", func() bool { return r.Broker("broker") == nil })
			} else {
				r.awaitSubscriptions()
			}
		})
	}
}

func TestReloadRetriesKeptTopic(t *testing.T) {
	keep := func(t *testing.T) *testServer {
		r := start(t, listenerL+section("broker")+section("topic", "name: news"))
		c := newTopicClient(t, r, "l", "app")
		c.publish("news", 0) // the broker is online
		c.subscribe("news", durableSubscription("s"))
		c.conn.Close()
		r.awaitSubscriptions("news s 0 0")
		return r
	}
	t.Run("with its broker", func(t *testing.T) {
		r := keep(t)
		r.mustReload(listenerL)
		r.mustReload(listenerL)
		r.awaitSubscriptions("news s 0 0")
		r.manage("delete --type subscription --name news/$sub/app/s")
		r.mustReload(listenerL)
		r.awaitLog("Configuration read again: broker/news deleted, broker/broker deleted")
		if r.Broker("broker") != nil {
			t.Error("the broker remains")
		}
	})
	t.Run("not a new topic of that name", func(t *testing.T) {
		r := keep(t)
		r.mustReload(listenerL + section("broker"))
		r.manage("delete --type topic --name news")
		r.manage("create --type topic --name news")
		r.mustReload(listenerL + section("broker"))
		if len(r.Broker("broker").Topics()) != 1 {
			t.Error("the reload deleted a topic that was created with qdmanage")
		}
	})
}

func TestSharedSubscriptionInUseNamesTheCause(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+section("topic", "name: news"))
	shared := func(selector string) *goamqp.ReceiverOptions {
		o := durableSubscription("s", goamqp.NewSelectorFilter(selector))
		o.SourceCapabilities = []string{"topic", "shared", "global"}
		return o
	}
	c := newTopicClient(t, r, "l", "app")
	c.publish("news", 0) // the broker is online
	c.subscribe("news", shared("n = 1"))
	other := newTopicClient(t, r, "l", "other")
	_, err := other.session.NewReceiver(other.ctx, "news", shared("n = 2"))
	wantCondition(t, "another selector", err, goamqp.ErrCondResourceLocked)
	if !strings.Contains(fmt.Sprint(err), "different selector") {
		t.Errorf("the refusal does not name the selector: %v", err)
	}
	if got, want := r.manage("delete --type subscription --name news/$sub//s ifUnused=true"), `the subscription "news/$sub//s" has 1 consumer, and ifUnused`; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestBrokerWithUnstoredDurableSubscriptionIsNotDeleted(t *testing.T) {
	r := start(t, listenerL)
	r.manage("create --type topic --name news durable=no")
	c := newTopicClient(t, r, "l", "app")
	c.publish("news", 0) // the broker is online
	c.subscribe("news", durableSubscription("s"))
	if got := r.manage("delete --type broker --identity broker/broker"); !strings.Contains(got, "durable subscription broker/news/$sub/app/s would be lost") {
		t.Errorf("deleting the broker: %q, want a refusal that names the subscription", got)
	}
}

func TestPromotionDoesNotRestoreEndedSubscription(t *testing.T) {
	t.Parallel()
	a := start(t, section("router", "id: A")+listenerL+section("replicationSource", "name: events", "bridgeUser: anonymous")+section("topic", "name: news", "generateQueueEvents: 2"))
	b := start(t, bridgeOverConnector(a, "l"))
	c := newTopicClient(t, a, "l", "app")
	ended := c.subscribe("news", durableSubscription("ended"))
	c.subscribe("news", durableSubscription("kept"))
	b.awaitSubscriptions("news ended 0 0", "news kept 0 0")
	ended.Close(c.ctx)
	c.conn.Close()
	newTopicClient(t, a, "l", "publisher").publish("news", 1)
	b.awaitSubscriptions("news kept 0 1")
	eventually(t, "the topic's replica", func() bool { return b.storedQueue("news").Replica == broker.ReplicaFollowing })
	must(b.Broker("broker").Promote("news", false))(t)
	eventually(t, "the promotion", func() bool { return b.storedQueue("news").Replica == "" })
	c = newTopicClient(t, b, "l", "app")
	c.publish("news", 2)
	c.expect(c.subscribe("news", durableSubscription("kept")), 1, 2)
}

func TestBrokerlessAddressesPromiseNothing(t *testing.T) {
	r := start(t, listenerL+section("address", "prefix: plain", "distribution: multicast"))
	nc := dialWithFrames(t, r, "l", &amqp.Open{ContainerID: "raw"}, &amqp.Begin{IncomingWindow: 9, OutgoingWindow: 9},
		&amqp.Attach{Name: "s", Role: amqp.RoleReceiver, Target: &amqp.Target{},
			Source: &amqp.Source{Address: amqp.Some("other"), Durable: amqp.Some[uint32](2)}})
	readFrame(t, nc)
	readFrame(t, nc)
	if s := readFrame(t, nc).(*amqp.Attach).Source; s.Durable.V != 0 || s.ExpiryPolicy == "never" {
		t.Errorf("the source of an ordinary address is %+v", s)
	}

	c := newTopicClient(t, r, "l", "c")
	topic := must(c.session.NewSender(c.ctx, "", &goamqp.SenderOptions{DynamicAddress: true, TargetCapabilities: []string{"temporary-topic"}}))(t).Address()
	first, second := c.subscribe(topic, &goamqp.ReceiverOptions{Credit: 9}), c.subscribe(topic, &goamqp.ReceiverOptions{Credit: 9})
	sender := must(c.session.NewSender(c.ctx, topic, nil))(t)
	must(sender.SendWithReceipt(c.ctx, numberedMessage(1), nil))(t)
	c.expect(first, 1)
	c.expect(second, 1)
}

func TestOfferedDelayIsRefusedWithoutBroker(t *testing.T) {
	r := start(t, listenerL+section("queue", "name: q")+section("address", "prefix: plain", "distribution: multicast"))
	c := newTopicClient(t, r, "l", "c")
	c.publish("q", 1) // the broker is online
	c.subscribe("plain.a", nil)
	delayed := must((&goamqp.Message{Annotations: goamqp.Annotations{"x-opt-delivery-delay": int64(60_000)}, Value: "m"}).MarshalBinary())(t)
	for to, want := range map[string]uint64{"plain.a": amqp.CodeRejected, "q": amqp.CodeAccepted} {
		nc := dialWithFrames(t, r, "l",
			&amqp.Open{ContainerID: "jms", DesiredCapabilities: amqp.AppendSymbol(nil, "DELAYED_DELIVERY")}, &amqp.Begin{IncomingWindow: 9, OutgoingWindow: 9},
			&amqp.Attach{Name: "s", Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(to)}, InitialDeliveryCount: amqp.Some[uint32](0)})
		if o := readFrame(t, nc).(*amqp.Open); !o.OfferedCapabilities.HasSymbol("DELAYED_DELIVERY") || !o.OfferedCapabilities.HasSymbol("SHARED-SUBS") {
			t.Fatalf("the router offers %v", o.OfferedCapabilities.Symbols())
		}
		for credit := uint32(0); credit == 0; {
			if f, ok := readFrame(t, nc).(*amqp.Flow); ok {
				credit = f.LinkCredit.V
			}
		}
		frame := append(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, &amqp.Transfer{DeliveryID: amqp.Some[uint32](0), DeliveryTag: []byte{1}, MessageFormat: amqp.Some[uint32](0)}), delayed...)
		binary.BigEndian.PutUint32(frame, uint32(len(frame)))
		must(nc.Write(frame))(t)
		var outcome *amqp.Disposition
		for outcome == nil {
			outcome, _ = readFrame(t, nc).(*amqp.Disposition)
		}
		if got, _ := amqp.StateCode(outcome.State); got != want {
			t.Errorf("a delayed message to %s has the outcome %#x, want %#x", to, got, want)
		}
	}
}

// TOPIC::NAME is an ordinary address, unless that subscription is declared or the receiver asks for a queue (QUEUE 7.13).
func TestUndeclaredSubscriptionIsAnOrdinaryAddress(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+section("topic", "name: news"))
	c := newTopicClient(t, r, "l", "c")
	_, err := c.session.NewReceiver(c.ctx, "news::x", &goamqp.ReceiverOptions{SourceCapabilities: []string{"queue"}})
	wantCondition(t, "a receiver that asks for a queue", err, goamqp.ErrCondNotFound)

	receiver := c.subscribe("news::x", &goamqp.ReceiverOptions{Credit: 10})
	c.publish("news", 1)
	sender := must(c.session.NewSender(c.ctx, "news::x", nil))(t)
	must(sender.SendWithReceipt(c.ctx, numberedMessage(2), nil))(t)
	c.expect(receiver, 2)

	r.manage("create --type subscription --name news::x")
	c.publish("news", 3)
	c.expect(receiver, 3)
}
