package sites

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file have a message expire or be rejected while its destination is starting or moving.

func TestMessageThatExpiresDuringAnOutageReachesItsTemplate(t *testing.T) {
	t.Parallel()
	sections := Section("queue", Attributes{"name": "q", "maxTtl": 500, "expiryAddress": "dead.q"}) + Section("queueTemplate", Attributes{"prefix": "dead"})
	Simulated(t, "restart", func(t *Simulation) {
		r := Standalone(t, StoreSection(t), sections)
		Start(r)
		r.Publish("q", "m")
		r.Process.Kill()
		time.Sleep(5 * time.Second)
		Start(r)
		r.ExpectQueued("dead.q", "m")
	})
	Simulated(t, "failover", func(t *Simulation) {
		c, access := StartClusterAndAccess(t, sections)
		access.Publish("q", "m")
		c.FailOver()
		access.ExpectQueued("dead.q", "m")
	})
	Simulated(t, "reload", func(t *Simulation) {
		store := StoreSection(t)
		r := Standalone(t, store, sections)
		Start(r)
		r.Publish("q", "m")
		r.Process.Kill()
		r.ReplaceSection(store, "")
		r.ReplaceSection(sections, "")
		Start(r)
		time.Sleep(5 * time.Second)
		r.AddSection(store + sections)
		r.ExpectQueued("dead.q", "m")
	})
}

func TestMessagesThatExpireDuringASwitchoverReachTheirTopic(t *testing.T) {
	t.Parallel()
	for run := range 6 { // the nodes are promoted in a random order
		Simulated(t, fmt.Sprint(run), func(t *Simulation) {
			t.DiskLatency = 3 * time.Millisecond
			p := StartSitePair(t, []string{
				Section("queue", Attributes{"name": "q", "maxTtl": 1000, "expiryAddress": "dead", "generateQueueEvents": 2}),
				ReplicatedSection("topic", "dead"), Section("subscription", Attributes{"name": "dead::all"}),
			}, nil)
			time.Sleep(5 * time.Second)
			l, want := p.Hub.Connect(t).Sender(Named, "q"), Numbers(1, 200)
			for _, body := range want {
				l.Send(Durable(body))
				time.Sleep(2 * time.Millisecond)
			}
			time.Sleep(620 * time.Millisecond)
			p.Second.PromoteAll(false)
			p.Hub.ConsumeInAnyOrder("dead::all", nil, want...)
		})
	}
}

// replicatedTargets has sections that provide the address dead.q, by the address from which its messages are read.
var replicatedTargets = map[string]string{
	"dead.q":      ReplicatedSection("queueTemplate", "dead"),
	"dead.#::all": ReplicatedSection("topicTemplate", "dead") + Section("subscription", Attributes{"name": "dead.#::all"}),
}

// The template creates the destination after the other site has asked for the handover.
func TestMessagesExpireIntoALateMemberOfAPromotedTemplate(t *testing.T) {
	t.Parallel()
	for read, target := range replicatedTargets {
		Simulated(t, read, func(t *Simulation) {
			t.DiskLatency = 3 * time.Millisecond
			p := StartSitePair(t, []string{target, Section("queue", Attributes{
				"name": "q", "maxTtl": 2000, "expiryAddress": "dead.q", "deadLetterAddress": "dead.q", "generateQueueEvents": 2,
			})}, nil)
			time.Sleep(5 * time.Second)
			p.Hub.Publish("orders", "busy")
			p.Hub.Connect(t).Receiver("orders").Fetch("busy") // so that the handover outlasts the TTL
			manager, want := p.Second.Agent(t), Numbers(1, 20)
			p.Hub.Publish("q", want...)
			d := p.Hub.Connect(t).Receiver("q").Fetch("1")
			time.Sleep(100 * time.Millisecond)
			d.Settle(StateRejected)
			manager.Must("PROMOTE", "replicationBridge", "bridge", nil)
			time.Sleep(30 * time.Second)
			p.Hub.ConsumeInAnyOrder(read, nil, want...)
		})
	}
}

func TestMessageExpiresIntoALateSubscription(t *testing.T) {
	t.Parallel()
	for subscription, address := range map[string]string{"dead.#::all": "dead.q", "dead.q::all": "dead.q::all"} {
		Simulated(t, subscription, func(t *Simulation) {
			t.DiskLatency = 3 * time.Millisecond
			p := StartSitePair(t, []string{
				ReplicatedSection("topicTemplate", "dead"), Section("queue", Attributes{"name": "q", "maxTtl": 3000, "generateQueueEvents": 2}),
			}, nil)
			time.Sleep(5 * time.Second)
			p.Hub.Publish("orders", "busy")
			p.Hub.Connect(t).Receiver("orders").Fetch("busy") // so that the handover outlasts the TTL
			atFirst, atSecond, promoted := p.First.Agent(t), p.Second.Agent(t), make(chan error)
			p.Hub.Publish("q", "m")
			time.AfterFunc(time.Millisecond, func() { _, err := atSecond.Call("PROMOTE", "replicationBridge", "bridge", nil); promoted <- err })
			atFirst.MustCreate("subscription", subscription, nil)
			atFirst.Change("queue", "q", "expiryAddress", address)
			if err := <-promoted; err != nil {
				t.Fatal(err)
			}
			time.Sleep(30 * time.Second)
			p.Hub.ExpectQueued(subscription, "m")
		})
	}
}

func TestDeadLetterWaitsForAnIncompleteReplica(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ kind, source string }{{"queue", "events.eu"}, {"topic", "events.eu"}, {"topic", "events.#"}} {
		Simulated(t, c.kind+" "+c.source, func(t *Simulation) {
			p := promoteBeforeSync(t, c.kind, c.source, Section("queue", Attributes{"name": "q", "deadLetterAddress": "events.eu", "generateQueueEvents": 2}))
			p.First.Process.Kill()
			p.Second.Publish("q", "m")
			p.Second.Connect(t).Receiver("q").Fetch("m").Settle(StateRejected)
			time.Sleep(time.Minute)
			Start(p.First)
			time.Sleep(2 * time.Minute)
			atSecond := p.Second.Agent(t)
			atSecond.Await("queue", queueOfMember(c.kind, c.source), Attributes{"msgDepth": lateBacklog + 1})
			atSecond.Await("queue", "q", Attributes{"msgDepth": 0})
		})
	}
}

// holdDeadLetter rejects the message "bad" of the group "g" in the queue q, whose destination events.eu waits for a lost site.
func holdDeadLetter(t *Simulation, settings Attributes) SitePair {
	all := Attributes{"name": "q", "deadLetterAddress": "events.eu", "generateQueueEvents": 2}
	maps.Copy(all, settings)
	p := promoteBeforeSync(t, "queue", "events.eu", Section("queue", all))
	p.First.Process.Kill()
	p.Second.Connect(t).Sender(Named, "q").Put(InGroup("g", "bad"))
	s := p.Second.Connect(t)
	s.Receiver("q").Fetch("bad").Settle(StateRejected)
	p.Second.AwaitLog(`messages for "events.eu" wait until it can take them, or the address is changed: "events.eu" is not live at this site`)
	s.Conn.Cut()
	return p
}

func TestWaitingDeadLetterDelaysNoConsumer(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string]Attributes{"single active consumer": {"singleActiveConsumer": true}, "group": nil} {
		Simulated(t, name, func(t *Simulation) {
			p := holdDeadLetter(t, settings)
			p.Second.Connect(t).Sender(Named, "q").Put(InGroup("g", "good"))
			p.Second.Connect(t).Receiver("q").Fetch("good")
		})
	}
}

func TestWaitingDeadLetterOutlastsTheBridge(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		manager := holdDeadLetter(t, nil).Second.Agent(t)
		manager.Must("DELETE", "replicationBridge", "bridge", nil)
		time.Sleep(time.Minute)
		manager.Must("PROMOTE", "queue", "$qd.template/events", Attributes{"force": true})
		manager.Await("queue", "q", Attributes{"msgDepth": 0, "undeliverable": 0})
	})
}

func TestWaitingDeadLettersKeepLimitedErrors(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const count, kept = 4200, 4095 // errors of 1,024 bytes, after the short one of "bad"
		p := holdDeadLetter(t, nil)
		p.Second.Publish("q", Numbers(0, count)...)
		l := p.Second.Connect(t).Receiver("q")
		l.Grant(count)
		for _, d := range l.Receive(count) {
			d.Settle(amqp.AppendRejected(nil, &amqp.Error{Condition: "app:failed", Description: strings.Repeat("e", 2000)}))
		}
		time.Sleep(time.Second)
		manager := p.Second.Agent(t)
		manager.Must("PROMOTE", "queue", "$qd.template/events", Attributes{"force": true})
		manager.Await("queue", "q", Attributes{"msgDepth": 0, "undeliverable": 0})
		dead, got := p.Second.Connect(t).Receiver("events.eu"), 0
		dead.AcceptAll()
		time.Sleep(10 * time.Second)
		for _, d := range dead.Unread() {
			if description, _ := d.Message.MessageAnnotations.Get("x-opt-dead-letter-description"); strings.HasPrefix(fmt.Sprint(description), "app:failed") {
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
	Simulated(t, "displaced", func(t *Simulation) {
		p := holdDeadLetter(t, Attributes{"maxCount": 1, "limitPolicy": "ring"})
		p.Second.Publish("q", "next")
		p.Second.AwaitLog(logged)
		p.Second.Agent(t).Await("queue", "q", Attributes{"undeliverable": 1})
	})
	Simulated(t, "deleted", func(t *Simulation) {
		p := holdDeadLetter(t, nil)
		p.Second.Agent(t).Must("DELETE", "queue", "q", Attributes{"ifEmpty": false})
		p.Second.AwaitLog(logged)
	})
}

func TestDeadLetterWaitsForASeparatePromotionOfItsDestination(t *testing.T) {
	t.Parallel()
	targets := map[string]string{"queue": ReplicatedSection("queue", "dead.q"), "template": replicatedTargets["dead.q"]}
	for name, target := range targets {
		Simulated(t, name, func(t *Simulation) {
			p := StartSitePair(t, []string{target, Section("queue", Attributes{"name": "q", "deadLetterAddress": "dead.q", "generateQueueEvents": 2})}, nil)
			p.Hub.Publish("q", "m")
			p.Second.AwaitReplica("q", 1)
			manager := p.Second.Agent(t)
			manager.Must("PROMOTE", "queue", "q", nil)
			manager.Await("queue", "q", Attributes{"site": "live"})
			p.Hub.Connect(t).Receiver("q").Fetch("m").Settle(StateRejected)
			p.Second.AwaitLog(`messages for "dead.q" wait until`)
			p.Second.PromoteAll(false)
			p.Hub.ExpectQueued("dead.q", "m")
		})
	}
}

func TestDeadLettersAtBothSitesCreateTheirQueueOnce(t *testing.T) {
	t.Parallel()
	for read, target := range replicatedTargets {
		Simulated(t, read, func(t *Simulation) {
			queue := func(name string) string {
				return Section("queue", Attributes{"name": name, "deadLetterAddress": "dead.q", "generateQueueEvents": 2})
			}
			p := StartSitePair(t, []string{target, queue("qa")}, []string{queue("qb")})
			time.Sleep(5 * time.Second)
			p.Hub.Publish("orders", "busy")
			p.Hub.Publish("qa", "a")
			p.Hub.Publish("qb", "b")
			p.Hub.Connect(t).Receiver("orders").Fetch("busy") // so that the handover takes five seconds
			a, b := p.Hub.Connect(t).Receiver("qa").Fetch("a"), p.Hub.Connect(t).Receiver("qb").Fetch("b")
			p.Second.Agent(t).Must("PROMOTE", "replicationBridge", "bridge", nil)
			time.Sleep(time.Second)
			a.Settle(StateRejected)
			b.Settle(StateRejected)
			time.Sleep(time.Minute)
			p.Second.Agent(t).Await("replicationBridge", "bridge", Attributes{"state": "running"})
			p.Hub.Publish("orders", "after")
			p.Second.Agent(t).Await("queue", "qb", Attributes{"msgDepth": 0, "undeliverable": 0})
		})
	}
}

func TestMessageThatIsRejectedAtADemotedSiteIsKept(t *testing.T) {
	t.Parallel()
	targets := map[string]string{"dead.q": ReplicatedSection("queue", "dead.q"), "dead.#::all": replicatedTargets["dead.#::all"]}
	for read, target := range targets {
		for run := range 6 { // the queues are demoted in a random order
			Simulated(t, fmt.Sprint(read, " ", run), func(t *Simulation) {
				p := StartSitePair(t, []string{target, Section("queue", Attributes{"name": "q", "deadLetterAddress": "dead.q", "generateQueueEvents": 2})}, nil)
				time.Sleep(5 * time.Second)
				p.Hub.Publish("q", "m")
				d := p.First.Connect(t).Receiver("q").Fetch("m")
				p.Second.AwaitReplica("q", 1)
				heal := t.CutOff(p.Second)
				time.Sleep(5 * time.Second)
				p.Second.Agent(t).Must("PROMOTE", "replicationBridge", "bridge", nil)
				heal()
				p.First.AwaitLog(`queue "q": handing it over`)
				time.Sleep(time.Second)
				d.Settle(StateRejected)
				time.Sleep(20 * time.Second)
				s := p.Hub.Connect(t)
				queued, dead := s.Receiver("q"), s.Receiver(read)
				queued.Grant(1)
				dead.Grant(1)
				time.Sleep(10 * time.Second)
				if !slices.Contains(Bodies(append(queued.Unread(), dead.Unread()...)), "m") {
					t.Error("the message is in neither queue")
				}
			})
		}
	}
}

// It needs real time, because a simulated request cannot arrive while the reload pauses between two sections.
func TestRequestDeletesABrokerThatARunningReloadHasAdded(t *testing.T) {
	t.Parallel()
	r := Standalone(t)
	Start(r)
	manager, reloaded := r.Agent(t), make(chan error, 1)
	r.Sections = append(r.Sections, StoreSection(t))
	for i := range 2000 {
		r.Sections = append(r.Sections, Section("address", Attributes{"prefix": fmt.Sprint("p", i)}))
	}
	r.WriteConfig()
	go func() { reloaded <- r.Process.Reload() }()
	for deadline := time.Now().Add(Patience); ; {
		if _, err := manager.Call("DELETE", "broker", "broker", nil); err == nil {
			break
		} else if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
	if err := <-reloaded; err != nil {
		t.Fatal(err)
	}
	r.AwaitLog("Configuration read again")
}

// QUEUE 3.19.
func TestDefaultDeadLetterQueueMovesWithItsSource(t *testing.T) {
	t.Parallel()
	for name, promote := range map[string]func(SitePair){
		"failover":   SitePair.FailOver,
		"switchover": func(p SitePair) { p.Second.PromoteAll(false) },
		"source only": func(p SitePair) {
			p.Second.Agent(p.T).Must("PROMOTE", "queue", "orders", nil)
			time.Sleep(3 * time.Second)
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			p := StartSitePair(t, nil, nil)
			p.Hub.Publish("orders", "before", "after")
			l := p.Hub.Connect(t).Receiver("orders")
			l.Fetch("before").Settle(StateRejected)
			p.Second.AwaitReplica("orders.dead", 1)
			promote(p)
			l.Fetch("after").Settle(StateRejected)
			p.Second.Agent(t).Await("queue", "orders.dead", Attributes{"msgDepth": 2})
			p.Hub.ExpectQueued("orders.dead", "before", "after")
		})
	}
	Simulated(t, "replicated later", func(t *Simulation) {
		p := StartSitePair(t, []string{QueueSection("q")}, nil)
		p.Hub.Publish("q", "m")
		p.Hub.Connect(t).Receiver("q").Fetch("m").Settle(StateRejected)
		a := p.First.Agent(t)
		a.Await("queue", "q.dead", Attributes{"msgDepth": 1})
		a.ChangeQueue("q", "generateQueueEvents", 2)
		p.Second.AwaitReplica("q.dead", 1)
	})
}
