package queues

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
)

// The tests in this file have a message expire or be rejected while its destination is starting or moving.

func TestMessageThatExpiresDuringAnOutageReachesItsTemplate(t *testing.T) {
	t.Parallel()
	sections := section("queue", attributes{"name": "q", "maxTtl": 500, "expiryAddress": "dead.q"}) + section("queueTemplate", attributes{"prefix": "dead"})
	simulated(t, "restart", func(t *simulation) {
		r := standalone(t, storeSection(t), sections)
		start(r)
		r.publish("q", "m")
		r.process.Kill()
		time.Sleep(5 * time.Second)
		start(r)
		r.expectQueued("dead.q", "m")
	})
	simulated(t, "failover", func(t *simulation) {
		c, access := startClusterAndAccess(t, sections)
		access.publish("q", "m")
		c.failOver()
		access.expectQueued("dead.q", "m")
	})
	simulated(t, "reload", func(t *simulation) {
		store := storeSection(t)
		r := standalone(t, store, sections)
		start(r)
		r.publish("q", "m")
		r.process.Kill()
		r.replaceSection(store, "")
		r.replaceSection(sections, "")
		start(r)
		time.Sleep(5 * time.Second)
		r.addSection(store + sections)
		r.expectQueued("dead.q", "m")
	})
}

func TestMessagesThatExpireDuringASwitchoverReachTheirTopic(t *testing.T) {
	t.Parallel()
	for run := range 6 { // the nodes are promoted in a random order
		simulated(t, fmt.Sprint(run), func(t *simulation) {
			t.diskLatency = 3 * time.Millisecond
			p := startSitePair(t, []string{
				section("queue", attributes{"name": "q", "maxTtl": 1000, "expiryAddress": "dead", "generateQueueEvents": 2}),
				replicatedSection("topic", "dead"), section("subscription", attributes{"name": "dead::all"}),
			}, nil)
			time.Sleep(5 * time.Second)
			l, want := p.hub.connect(t).sender(named, "q"), numbers(1, 200)
			for _, body := range want {
				l.send(durable(body))
				time.Sleep(2 * time.Millisecond)
			}
			time.Sleep(620 * time.Millisecond)
			p.second.promoteAll(false)
			p.hub.consumeInAnyOrder("dead::all", nil, want...)
		})
	}
}

// replicatedTargets has sections that provide the address dead.q, by the address from which its messages are read.
var replicatedTargets = map[string]string{
	"dead.q":      replicatedSection("queueTemplate", "dead"),
	"dead.#::all": replicatedSection("topicTemplate", "dead") + section("subscription", attributes{"name": "dead.#::all"}),
}

// The template creates the destination after the other site has asked for the handover.
func TestMessagesExpireIntoALateMemberOfAPromotedTemplate(t *testing.T) {
	t.Parallel()
	for read, target := range replicatedTargets {
		simulated(t, read, func(t *simulation) {
			t.diskLatency = 3 * time.Millisecond
			p := startSitePair(t, []string{target, section("queue", attributes{
				"name": "q", "maxTtl": 2000, "expiryAddress": "dead.q", "deadLetterAddress": "dead.q", "generateQueueEvents": 2,
			})}, nil)
			time.Sleep(5 * time.Second)
			p.hub.publish("orders", "busy")
			p.hub.connect(t).receiver("orders").fetch("busy") // so that the handover outlasts the TTL
			manager, want := p.second.agent(t), numbers(1, 20)
			p.hub.publish("q", want...)
			d := p.hub.connect(t).receiver("q").fetch("1")
			time.Sleep(100 * time.Millisecond)
			d.settle(stateRejected)
			manager.must("PROMOTE", "replicationBridge", "bridge", nil)
			time.Sleep(30 * time.Second)
			p.hub.consumeInAnyOrder(read, nil, want...)
		})
	}
}

func TestMessageExpiresIntoALateSubscription(t *testing.T) {
	t.Parallel()
	for subscription, address := range map[string]string{"dead.#::all": "dead.q", "dead.q::all": "dead.q::all"} {
		simulated(t, subscription, func(t *simulation) {
			t.diskLatency = 3 * time.Millisecond
			p := startSitePair(t, []string{
				replicatedSection("topicTemplate", "dead"), section("queue", attributes{"name": "q", "maxTtl": 3000, "generateQueueEvents": 2}),
			}, nil)
			time.Sleep(5 * time.Second)
			p.hub.publish("orders", "busy")
			p.hub.connect(t).receiver("orders").fetch("busy") // so that the handover outlasts the TTL
			atFirst, atSecond, promoted := p.first.agent(t), p.second.agent(t), make(chan error)
			p.hub.publish("q", "m")
			time.AfterFunc(time.Millisecond, func() { _, err := atSecond.call("PROMOTE", "replicationBridge", "bridge", nil); promoted <- err })
			atFirst.mustCreate("subscription", subscription, nil)
			atFirst.change("queue", "q", "expiryAddress", address)
			if err := <-promoted; err != nil {
				t.Fatal(err)
			}
			time.Sleep(30 * time.Second)
			p.hub.expectQueued(subscription, "m")
		})
	}
}

func TestDeadLetterWaitsForAnIncompleteReplica(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ kind, source string }{{"queue", "events.eu"}, {"topic", "events.eu"}, {"topic", "events.#"}} {
		simulated(t, c.kind+" "+c.source, func(t *simulation) {
			p := promoteBeforeSync(t, c.kind, c.source, section("queue", attributes{"name": "q", "deadLetterAddress": "events.eu", "generateQueueEvents": 2}))
			p.first.process.Kill()
			p.second.publish("q", "m")
			p.second.connect(t).receiver("q").fetch("m").settle(stateRejected)
			time.Sleep(time.Minute)
			start(p.first)
			time.Sleep(2 * time.Minute)
			atSecond := p.second.agent(t)
			atSecond.await("queue", queueOfMember(c.kind, c.source), attributes{"msgDepth": lateBacklog + 1})
			atSecond.await("queue", "q", attributes{"msgDepth": 0})
		})
	}
}

// holdDeadLetter rejects the message "bad" of the group "g" in the queue q, whose destination events.eu waits for a lost site.
func holdDeadLetter(t *simulation, settings attributes) sitePair {
	all := attributes{"name": "q", "deadLetterAddress": "events.eu", "generateQueueEvents": 2}
	maps.Copy(all, settings)
	p := promoteBeforeSync(t, "queue", "events.eu", section("queue", all))
	p.first.process.Kill()
	p.second.connect(t).sender(named, "q").put(inGroup("g", "bad"))
	s := p.second.connect(t)
	s.receiver("q").fetch("bad").settle(stateRejected)
	p.second.awaitLog(`messages for "events.eu" wait until "events.eu" is live at this site`)
	s.conn.cut()
	return p
}

func TestWaitingDeadLetterDelaysNoConsumer(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string]attributes{"single active consumer": {"singleActiveConsumer": true}, "group": nil} {
		simulated(t, name, func(t *simulation) {
			p := holdDeadLetter(t, settings)
			p.second.connect(t).sender(named, "q").put(inGroup("g", "good"))
			p.second.connect(t).receiver("q").fetch("good")
		})
	}
}

func TestWaitingDeadLetterOutlastsTheBridge(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		manager := holdDeadLetter(t, nil).second.agent(t)
		manager.must("DELETE", "replicationBridge", "bridge", nil)
		time.Sleep(time.Minute)
		manager.must("PROMOTE", "queue", "$qd.template/events", attributes{"force": true})
		manager.await("queue", "q", attributes{"msgDepth": 0, "undeliverable": 0})
	})
}

func TestWaitingDeadLettersKeepLimitedErrors(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const count, kept = 4200, 4095 // errors of 1,024 bytes, after the short one of "bad"
		p := holdDeadLetter(t, nil)
		p.second.publish("q", numbers(0, count)...)
		l := p.second.connect(t).receiver("q")
		l.grant(count)
		for _, d := range l.receive(count) {
			d.settle(amqp.AppendRejected(nil, &amqp.Error{Condition: "app:failed", Description: strings.Repeat("e", 2000)}))
		}
		time.Sleep(time.Second)
		manager := p.second.agent(t)
		manager.must("PROMOTE", "queue", "$qd.template/events", attributes{"force": true})
		manager.await("queue", "q", attributes{"msgDepth": 0, "undeliverable": 0})
		dead, got := p.second.connect(t).receiver("events.eu"), 0
		dead.acceptAll()
		time.Sleep(10 * time.Second)
		for _, d := range dead.unread() {
			if description, _ := d.message.MessageAnnotations.Get("x-opt-dead-letter-description"); strings.HasPrefix(fmt.Sprint(description), "app:failed") {
				got++
			}
		}
		if got != kept {
			t.Errorf("%d dead letters have their error, want %d", got, kept)
		}
	})
}

func TestRemovedWaitingDeadLetterIsReported(t *testing.T) {
	t.Parallel()
	const logged = `a message is lost because it could not be moved to "events.eu": it was replaced, displaced or deleted`
	simulated(t, "displaced", func(t *simulation) {
		p := holdDeadLetter(t, attributes{"maxCount": 1, "limitPolicy": "ring"})
		p.second.publish("q", "next")
		p.second.awaitLog(logged)
		p.second.agent(t).await("queue", "q", attributes{"undeliverable": 1})
	})
	simulated(t, "deleted", func(t *simulation) {
		p := holdDeadLetter(t, nil)
		p.second.agent(t).must("DELETE", "queue", "q", nil)
		p.second.awaitLog(logged)
	})
}

func TestDeadLetterWaitsForASeparatePromotionOfItsDestination(t *testing.T) {
	t.Parallel()
	targets := map[string]string{"queue": replicatedSection("queue", "dead.q"), "template": replicatedTargets["dead.q"]}
	for name, target := range targets {
		simulated(t, name, func(t *simulation) {
			p := startSitePair(t, []string{target, section("queue", attributes{"name": "q", "deadLetterAddress": "dead.q", "generateQueueEvents": 2})}, nil)
			p.hub.publish("q", "m")
			p.second.awaitReplica("q", 1)
			manager := p.second.agent(t)
			manager.must("PROMOTE", "queue", "q", nil)
			manager.await("queue", "q", attributes{"site": "live"})
			p.hub.connect(t).receiver("q").fetch("m").settle(stateRejected)
			p.second.awaitLog(`messages for "dead.q" wait until`)
			p.second.promoteAll(false)
			p.hub.expectQueued("dead.q", "m")
		})
	}
}

func TestDeadLettersAtBothSitesCreateTheirQueueOnce(t *testing.T) {
	t.Parallel()
	for read, target := range replicatedTargets {
		simulated(t, read, func(t *simulation) {
			queue := func(name string) string {
				return section("queue", attributes{"name": name, "deadLetterAddress": "dead.q", "generateQueueEvents": 2})
			}
			p := startSitePair(t, []string{target, queue("qa")}, []string{queue("qb")})
			time.Sleep(5 * time.Second)
			p.hub.publish("orders", "busy")
			p.hub.publish("qa", "a")
			p.hub.publish("qb", "b")
			p.hub.connect(t).receiver("orders").fetch("busy") // so that the handover takes five seconds
			a, b := p.hub.connect(t).receiver("qa").fetch("a"), p.hub.connect(t).receiver("qb").fetch("b")
			p.second.agent(t).must("PROMOTE", "replicationBridge", "bridge", nil)
			time.Sleep(time.Second)
			a.settle(stateRejected)
			b.settle(stateRejected)
			time.Sleep(time.Minute)
			p.second.agent(t).await("replicationBridge", "bridge", attributes{"state": "running"})
			p.hub.publish("orders", "after")
			p.second.agent(t).await("queue", "qb", attributes{"msgDepth": 0, "undeliverable": 0})
		})
	}
}

func TestMessageThatIsRejectedAtADemotedSiteIsKept(t *testing.T) {
	t.Parallel()
	targets := map[string]string{"dead.q": replicatedSection("queue", "dead.q"), "dead.#::all": replicatedTargets["dead.#::all"]}
	for read, target := range targets {
		for run := range 6 { // the queues are demoted in a random order
			simulated(t, fmt.Sprint(read, " ", run), func(t *simulation) {
				p := startSitePair(t, []string{target, section("queue", attributes{"name": "q", "deadLetterAddress": "dead.q", "generateQueueEvents": 2})}, nil)
				time.Sleep(5 * time.Second)
				p.hub.publish("q", "m")
				d := p.first.connect(t).receiver("q").fetch("m")
				p.second.awaitReplica("q", 1)
				heal := t.cutOff(p.second)
				time.Sleep(5 * time.Second)
				p.second.agent(t).must("PROMOTE", "replicationBridge", "bridge", nil)
				heal()
				p.first.awaitLog(`queue "q": handing it over`)
				time.Sleep(time.Second)
				d.settle(stateRejected)
				time.Sleep(20 * time.Second)
				s := p.hub.connect(t)
				queued, dead := s.receiver("q"), s.receiver(read)
				queued.grant(1)
				dead.grant(1)
				time.Sleep(10 * time.Second)
				if !slices.Contains(bodies(append(queued.unread(), dead.unread()...)), "m") {
					t.Error("the message is in neither queue")
				}
			})
		}
	}
}

// It needs real time, because a simulated request cannot arrive while the reload pauses between two sections.
func TestRequestDeletesABrokerThatARunningReloadHasAdded(t *testing.T) {
	t.Parallel()
	r := standalone(t)
	start(r)
	manager, reloaded := r.agent(t), make(chan error, 1)
	r.sections = append(r.sections, storeSection(t))
	for i := range 2000 {
		r.sections = append(r.sections, section("address", attributes{"prefix": fmt.Sprint("p", i)}))
	}
	r.writeConfig()
	go func() { reloaded <- r.process.reload() }()
	for deadline := time.Now().Add(patience); ; {
		if _, err := manager.call("DELETE", "broker", "broker", nil); err == nil {
			break
		} else if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
	if err := <-reloaded; err != nil {
		t.Fatal(err)
	}
	r.awaitLog("Configuration read again")
}
