package queues

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// These tests change the topic's brokers while a router searches them for a durable subscription (QUEUE 7.4).

// The search waits for a slow broker, and does not ask one that returns meanwhile.
func TestBrokerReturnsDuringASearch(t *testing.T) {
	t.Parallel()
	for name, source := range map[string]*amqp.Source{"resume": nil, "move": {Address: amqp.Some("sport"), Durable: amqp.Some(uint32(2))}} {
		simulated(t, name, func(t *simulation) {
			hub := interior(t, "H", storeSection(t), topicSection("sport"))
			if source != nil {
				hub.sections = append(hub.sections, topicSection("news"))
			}
			late, slow := edge(t, "E", storeSection(t), topicSection("news")).join(hub), edge(t, "S", topicSection("other")).join(hub)
			start(hub, late, slow)
			hub.awaitOnline(late, slow)
			hub.archive("news")
			late.process.Terminate(t)
			hub.awaitOffline(late)
			heal := t.network.Block(simnet.Between("H", "S"))
			s := dialAs(t, hub.clients, "archive").session()
			l := locked(s.conn, func() *link {
				return s.sendAttach("news", &amqp.Attach{Name: "news", Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{}})
			})
			if l.within(10*time.Millisecond, l.isAnswered) {
				t.Fatal("the search has not waited")
			}
			start(late)
			hub.awaitOnline(late)
			heal()
			l.await("the peer's attach", l.isAnswered)
			t.expectError(l.expectRefusal(), "unavailable")
		})
	}
}

// Without the primary's answer, the subscription looks like a new one, which needs the offline secondary too.
func TestSubscriberAttachesWhileThePrimaryIsSilent(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		first, second := interior(t, "A", storeSection(t), topicSection("news")).join(hub), edge(t, "E", storeSection(t), topicSection("news")).join(hub)
		start(hub)
		startInTurn("news", first, second)
		hub.archive("news")
		second.process.Terminate(t)
		hub.publish("news", "kept")
		heal := t.network.Block(simnet.Between("H", "A"))
		l := dialAs(t, hub.clients, "archive").session().requestReceiver("news", durableSubscriber("news"))
		if l.within(15*time.Second, l.isAnswered) {
			t.Fatal("the attach was answered without the primary")
		}
		heal()
		l.expect("kept")
	})
}

// The primary has answered, but is offline when the search ends. The secondary stays offline.
func TestPrimaryRestartsDuringASearch(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		first, second := interior(t, "A", storeSection(t), topicSection("news")).join(hub), edge(t, "B", storeSection(t), topicSection("news")).join(hub)
		slow := edge(t, "S", topicSection("other")).join(hub)
		start(hub, slow)
		startInTurn("news", first, second)
		hub.awaitOnline(first, second, slow)
		hub.archive("news")
		second.process.Terminate(t)
		hub.publish("news", "kept")
		heal := t.network.Block(simnet.Between("H", "S"))
		l := dialAs(t, hub.clients, "archive").session().requestReceiver("news", durableSubscriber("news"))
		if l.within(2*time.Second, l.isAnswered) {
			t.Fatal("the search has not waited")
		}
		first.process.Terminate(t)
		if l.within(12*time.Second, l.isAnswered) {
			t.Fatal("the attach was answered without the primary")
		}
		heal()
		start(first)
		l.expect("kept")
	})
}

// The broker that has answered the search becomes the primary. The third broker stays offline.
func TestPrimaryIsForgottenAfterASearch(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		first := interior(t, "A", storeSection(t), topicSection("news")).join(hub)
		second, third := edge(t, "B", storeSection(t), topicSection("news")).join(hub), edge(t, "C", storeSection(t), topicSection("news")).join(hub)
		start(hub)
		startInTurn("news", first, second)
		start(third)
		hub.awaitOnline(first, second, third)
		hub.archive("news")
		third.process.Terminate(t)
		t.network.Block(simnet.Between("H", "A"))
		l := dialAs(t, hub.clients, "archive").session().requestReceiver("news", durableSubscriber("news"))
		if l.within(25*time.Second, l.isAnswered) {
			t.Fatal("the attach was answered without the primary")
		}
		first.process.Kill()
		if _, err := hub.agent(t).call("FORGET", "knownBroker", "A:broker", nil); err != nil {
			t.Fatal(err)
		}
		l.await("the peer's attach", l.isAnswered)
		start(third) // it may have subscriptions that the new primary lacks, so publishers wait for it
		hub.publish("news", "later")
		l.expect("later")
	})
}

// The primary has answered before it got its copy, and the other broker no longer claims the topic when the search ends. The third broker
// stays offline.
func TestMergeEndsDuringASearch(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		first := interior(t, "A", storeSection(t), topicSection("news")).join(hub)
		merging, third := edge(t, "B", storeSection(t), topicSection("news")).join(hub), edge(t, "C", storeSection(t), topicSection("news")).join(hub)
		slow := edge(t, "S", topicSection("other")).join(hub)
		start(hub, slow)
		startInTurn("news", first, third)
		hub.awaitOnline(first, third, slow)
		hub.consume("news", subscriberAt(hub))
		third.process.Terminate(t)
		join := t.cutOff(merging)
		start(merging)
		merging.archive("news")
		merging.publish("news", "kept")
		join()
		heal := t.network.Block(simnet.Between("H", "S"))
		hub.awaitOnline(merging)
		l := dialAs(t, hub.clients, "archive").session().requestReceiver("news", durableSubscriber("news"))
		if l.within(5*time.Second, l.isAnswered) {
			t.Fatal("the search has not waited")
		}
		heal()
		l.expect("kept")
	})
}

// During a switchover, neither site has the subscription for a moment. A client may have to try again, but gets no other error.
func TestSearchDuringASwitchover(t *testing.T) {
	t.Parallel()
	to := func(topic string) *amqp.Source {
		return &amqp.Source{Address: amqp.Some(topic), Durable: amqp.Some(uint32(2))}
	}
	for name, c := range map[string]struct {
		source     *amqp.Source
		standby    func(testing.TB, string, ...string) *router
		restricted bool
	}{
		"resume":                         {standby: interior},
		"move":                           {standby: interior, source: to("sport")},
		"move to a local topic":          {standby: interior, source: to("local")},
		"resume at an edge router":       {standby: edge},
		"move to an edge router":         {standby: edge, source: to("sport")},
		"move to an edge router's topic": {standby: edge, source: to("local")},
		"move to a restricted site":      {standby: edge, source: to("sport"), restricted: true},
	} {
		for after := time.Duration(0); after < 500*time.Millisecond; after += 32 * time.Millisecond {
			simulated(t, fmt.Sprint(name, "/", after), func(t *simulation) {
				hub, _ := restrictingHub(t, routerVhost("site", `"sources": "*", "targets": "*", "managementScope": "none"`))
				live := interior(t, "A", replicatedSection("topic", "news"), replicatedSection("topic", "sport")).join(hub)
				standby := c.standby(t, "S", topicSection("local"))
				if c.restricted {
					standby.connectTo(hub.listen(attributes{"role": "edge", "policyVhost": "site"}))
				} else {
					standby.join(hub)
				}
				formSites(live, standby)
				start(hub, live, standby)
				hub.awaitOnline(live, standby)
				hub.archive("news")
				standby.agent(t).await("topic", "news", attributes{"subscriptionCount": 1})
				t.network.Delay(simnet.Between("H", "S"), 50*time.Millisecond)
				t.network.Delay(simnet.Between("H", "A"), 50*time.Millisecond)
				s, agent := dialAs(t, hub.clients, "archive").session(), standby.agent(t)
				attached := make(chan *link, 1)
				time.AfterFunc(after, func() {
					s.conn.do(func() {
						attached <- s.sendAttach("news", &amqp.Attach{Name: "news", Role: amqp.RoleReceiver, Source: c.source, Target: &amqp.Target{}})
					})
				})
				if _, err := agent.call("PROMOTE", "replicationBridge", "bridge", nil); err != nil {
					t.Fatal(err)
				}
				l := <-attached
				if l.await("the peer's attach", l.isAnswered); l.refused() {
					t.expectError(l.expectRefusal(), "qd:queue-unavailable")
				}
			})
		}
	}
}

// The client has left a move early, and attaches again while the secondary with its former subscription is offline.
func TestFormerSubscriptionReturnsAfterAMove(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H", storeSection(t), topicSection("sport"))
		home := edge(t, "A", storeSection(t), topicSection("news"), topicSection("sport")).join(hub)
		startInTurn("sport", hub, home)
		hub.archive("news")
		t.network.Delay(simnet.Between("H", "A"), time.Second)
		early := dialAs(t, hub.clients, "archive")
		early.session().requestReceiver("sport", durableSubscriber("news"))
		hub.agent(t).await("topic", "sport", attributes{"subscriptionCount": 2}) // with that of startInTurn
		early.close()
		home.process.Kill()
		hub.awaitOffline(home)

		l := dialAs(t, hub.clients, "archive").session().receiver("sport", durableSubscriber("news"))
		l.expectAttached()
		hub.publish("sport", "kept")
		start(home)
		l.awaitDetach()
		t.expectError(l.peerDetach.Error, "qd:queue-unavailable")
		hub.consume("sport", []linkOption{durableSubscriber("news")}, "kept")
		home.agent(t).await("topic", "news", attributes{"subscriptionCount": 0})
	})
}

// The attach makes the primary's copy, which the merge then takes for its own. It is refused because the broker with a former subscription
// of the name fails.
func TestRefusedAttachKeepsTheCopyOfAMerge(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H", storeSection(t), topicSection("sport"))
		former := edge(t, "C", storeSection(t), topicSection("news"), topicSection("sport")).join(hub)
		merging, slow := edge(t, "B", storeSection(t), topicSection("sport")).join(hub), edge(t, "S").join(hub)
		startInTurn("sport", hub, former)
		start(slow)
		slow.awaitOnline(hub)
		hub.archive("news")
		join := t.cutOff(merging)
		start(merging)
		subscriber := []linkOption{durableSubscriber("news")}
		merging.consume("sport", subscriber)
		heal := t.network.Block(simnet.Between("H", "S")) // this delays the merge
		join()
		hub.awaitOnline(merging)
		t.network.Delay(simnet.Between("H", "C"), 50*time.Millisecond)
		l := dialAs(t, hub.clients, "archive").session().requestReceiver("sport", subscriber...)
		time.Sleep(250 * time.Millisecond) // the unsubscribe is in flight
		former.process.Kill()
		heal()
		l.await("the peer's attach", l.isAnswered)
		t.expectError(l.expectRefusal(), "qd:queue-unavailable")
		hub.publish("sport", "kept")
		start(former)
		hub.awaitOnline(former)
		hub.consume("sport", subscriber, "kept")
	})
}
