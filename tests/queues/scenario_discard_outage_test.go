package queues

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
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

func TestDeadLetterPromotesNoIncompleteReplica(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const backlog = 3000
		unreplicated := section("queueTemplate", attributes{"prefix": "dead"})
		p := startSitePair(t, []string{unreplicated, section("queue", attributes{"name": "q", "deadLetterAddress": "dead.q", "generateQueueEvents": 2})}, nil)
		p.hub.publish("dead.q", slices.Repeat([]string{strings.Repeat("x", 10_000)}, backlog)...)
		p.first.replaceSection(unreplicated, replicatedSection("queueTemplate", "dead"))
		p.first.reload()
		p.hub.publish("q", "m")
		time.Sleep(5 * time.Second)
		atFirst, atSecond := p.first.agent(t), p.second.agent(t)
		t.slowDown(p.second, 100*time.Millisecond)
		atFirst.change("queue", "dead.q", "generateQueueEvents", 2)
		atSecond.must("PROMOTE", "replicationBridge", "bridge", nil) // before it has heard of dead.q
		time.Sleep(time.Second)
		d := p.second.connect(t).receiver("q").fetch("m")
		atSecond.await("queue", "dead.q", attributes{"replicaState": "syncing"})
		d.settle(stateRejected)
		time.Sleep(2 * time.Minute)
		l := p.second.connect(t).receiver("dead.q")
		l.grant(backlog)
		l.receive(backlog)
	})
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
