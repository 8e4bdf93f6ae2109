package delivery

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// flood sends presettled messages of a group for as long as the sender gets credit, and returns their number.
func flood(t *Simulation, s *Sender, group string) (sent int) {
	t.Helper()
	for ; s.Within(10*time.Second, func() bool { return s.Credit() > 0 }); sent++ {
		if sent == 1000 {
			t.Fatalf("the sender still has credit after %d messages that cannot be stored", sent)
		}
		s.Send(InGroup(group, fmt.Sprint(sent)), Presettled)
		time.Sleep(10 * time.Millisecond) // a change of the credit reaches the sender
	}
	time.Sleep(2 * time.Minute) // longer than a message with an outcome waits
	return sent
}

// QUEUE 3.10
func TestGroupStaysOnOneShard(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{})
		var want [2]int
		for _, r := range []*Router{n.Hub, n.Edge, n.Shards[0], n.Shards[1]} {
			for _, kind := range SenderKinds {
				for i, group := range n.Groups {
					s := r.Connect(t)
					l := s.Sender(kind, "q")
					l.Put(InGroup(group, "small"), InGroup(group, "small"), InGroup(group, LargeBody(300<<10)))
					want[i] += 3
					if kind == Named { // the group arrives after the router would start to stream
						late := InGroup(group, "late")
						late.MessageAnnotations = amqp.Map{{Key: amqp.Symbol("x-padding"), Value: LargeBody(200 << 10)}}
						l.Put(late)
						want[i]++
					}
					x := s.Controller().Declare()
					x.Post(l, InGroup(group, "first"), Durable("follows the first"), InGroup(group, "second"))
					x.Commit()
					l.Send(InGroup(group, "presettled"), Presettled)
					want[i] += 4
					n.ExpectDepths(t, want[0], want[1])
				}
			}
		}
		n.Hub.Connect(t).Sender(Named, "q").Put(Numbered(10)...)
		n.ExpectDepths(t, want[0]+5, want[1]+5)
	})
}

// QUEUE 3.10
func TestTransactionWithGroupsOfTwoShardsCommitsAtOne(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{})
		s := n.Edge.Connect(t)
		x := s.Controller().Declare()
		x.Post(s.Sender(Named, "q"), InGroup(n.Groups[0], "a"), InGroup(n.Groups[1], "b"))
		if o := x.Discharge(false); o.Code != amqp.CodeAccepted {
			t.Errorf("the commit has the outcome %v", o)
		}
		n.ExpectDepths(t, 2, 0)
		n.Edge.AwaitLog("whose group belongs to another shard")
	})
}

// QUEUE 3.10
func TestGroupWaitsForItsShard(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		Simulated(t, string(kind), func(t *Simulation) {
			n := StartGroupShards(t, Attributes{})
			s := n.Edge.Connect(t).Sender(kind, "q")
			s.Put(InGroup(n.Groups[0], "0"))
			unblock := t.Network.Block(simnet.Around("A"))
			waiting := []*Delivery{s.Send(InGroup(n.Groups[0], "1"))} // it is in doubt
			time.Sleep(100 * time.Millisecond)
			n.Shards[0].Process.Kill()
			time.Sleep(10 * time.Second)
			waiting = append(waiting, s.Send(InGroup(n.Groups[0], "2")), s.Send(InGroup(n.Groups[0], "3")))
			s.Put(InGroup(n.Groups[1], "other"), Durable("other"))
			if depth := n.Depth(1); depth != 2 {
				t.Fatalf("the other shard has %d messages, want only its own 2", depth)
			}
			unblock()
			Start(n.Shards[0])
			for i := 4; i < 100; i++ { // none may overtake while the shard returns
				waiting = append(waiting, s.Send(InGroup(n.Groups[0], fmt.Sprint(i))))
				time.Sleep(200 * time.Millisecond)
			}
			for _, d := range waiting {
				d.ExpectOutcome(amqp.CodeAccepted)
			}
			n.ExpectDepths(t, 100, 2)
			in := n.Hub.Connect(t).Receiver("q")
			in.Grant(200)
			got := slices.DeleteFunc(in.Receive(102), func(d *Delivery) bool { return d.Body() == "other" })
			in.Check(got, Numbers(0, 100))

			n.Shards[0].Process.Kill()
			time.Sleep(10 * time.Second)
			d := s.Send(InGroup(n.Groups[0], "too late"))
			time.Sleep(time.Minute)
			if o := d.Outcome(); !o.RejectedWith("qd:queue-unavailable") {
				t.Errorf("after a minute without its shard, the message has the outcome %v", o)
			}
		})
	}
}

// QUEUE 3.10: the credit of the other shard does not let messages accumulate, and none is dropped.
func TestWaitingGroupUsesUpTheSendersCredit(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"full", "offline", "forgotten"} {
		Simulated(t, state, func(t *Simulation) {
			settings := Attributes{}
			if state == "full" {
				settings["maxCount"] = 10
			}
			n := StartGroupShards(t, settings)
			if state != "full" {
				n.Shards[0].Process.Kill()
				time.Sleep(10 * time.Second)
			}
			s := n.Edge.Connect(t).Sender(Named, "q")
			sent := flood(t, s, n.Groups[0])
			if depth := n.Depth(1); depth != 0 || sent == 0 {
				t.Fatalf("the other shard has %d of %d messages", depth, sent)
			}
			switch state {
			case "offline":
				Start(n.Shards[0])
			case "forgotten":
				n.Hub.Agent(t).Must("FORGET", "knownBroker", "A:broker", nil)
			}
			in := n.Hub.Connect(t).Receiver("q")
			for i := range sent {
				Accept(in.Fetch(fmt.Sprint(i)))
			}
			s.Put(InGroup(n.Groups[0], "the sender continues"))
		})
	}
}

// QUEUE 3.10: a shard's pause stops a sender with groups, so none of its presettled messages is in flight when the shard stops.
func TestDrainOfAShardLosesNoMessageOfAGroup(t *testing.T) {
	t.Parallel()
	Simulate(t, 5*time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{})
		s := n.Edge.Connect(t).Sender(Named, "q")
		s.Put(InGroup(n.Groups[0], "first"))
		p, sent := n.Shards[0].Process.(*SimProcess), 1
		go p.Drain()
		for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
			if Locked(s.Conn, s.Credit) > 0 {
				s.Send(InGroup(n.Groups[0], "later"), Presettled)
				sent++
			}
		}
		<-p.Ended
		Start(n.Shards[0])
		time.Sleep(15 * time.Second)
		n.ExpectDepths(t, sent, 0)
	})
}

// QUEUE 3.3: another shard keeps using up the consumer's credit while messages of a group are on their way.
func TestGroupKeepsItsOrderAtAConsumerWithoutCredit(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{})
		slow, fast := n.Shards[0].Connect(t).Sender(Named, "q"), n.Shards[1].Connect(t).Sender(Named, "q")
		in := n.Hub.Connect(t).Receiver("q")
		time.Sleep(time.Second)
		t.Network.Delay(simnet.Between("H", "A"), 400*time.Millisecond)
		const count = 200
		random := rand.New(rand.NewPCG(1, 1))
		for i := range count {
			slow.Put(InGroup(n.Groups[0], fmt.Sprint(i)))
			if Chance(random, 4) {
				in.Grant(3)
			}
			if Chance(random, 4) {
				fast.Put(InGroup(n.Groups[1], "other"), InGroup(n.Groups[1], "other"))
			}
			time.Sleep(UpTo(random, 300*time.Millisecond))
		}
		in.Grant(10 * count)
		time.Sleep(5 * time.Second)
		in.Check(slices.DeleteFunc(in.Unread(), func(d *Delivery) bool { return d.Body() == "other" }), Numbers(0, count))
	})
}

// QUEUE 3.10: routers that know the clusters in different ways choose alike, before and after the leaders change.
func TestRoutersAgreeOnTheClusterOfAGroup(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const queue = "site/q"
		hub, port := RestrictingHub(t)
		var members []*Router
		for _, id := range []string{"M1", "M2", "M3"} {
			r := Interior(t, id).Join(hub)
			for _, broker := range SharedBrokers {
				r.Sections = append(r.Sections, Section("queue", Attributes{"name": queue, "broker": broker}))
			}
			members = append(members, r)
		}
		FormClusters(members, SharedBrokers, Attributes{"spreadLeaders": false})
		restricted, late := Edge(t, "E"), Edge(t, "L").Join(members[2])
		restricted.ConnectTo(port)
		Start(hub, restricted)
		Start(members...)
		time.Sleep(15 * time.Second)
		sent := 0
		sendAt := func(routers ...*Router) {
			for _, r := range routers {
				s := r.Connect(t).Sender(Named, queue)
				for i := range 20 {
					s.Put(InGroup(fmt.Sprint(i), fmt.Sprint(i)))
					sent++
				}
			}
		}
		sendAt(hub, restricted, members[0], members[1])
		for _, broker := range SharedBrokers {
			if err := members[0].Process.(*SimProcess).Cluster(broker).Transfer("M1"); err != nil {
				t.Fatal(err)
			}
		}
		members[0].Process.Kill()
		sendAt(restricted, hub, members[1])
		Start(late)
		sendAt(late)

		shardOf := map[any]string{}
		for _, r := range members[1:] {
			for _, broker := range SharedBrokers {
				for _, stored := range WaitingMessages(r.Process.(*SimProcess).Broker(broker), queue) {
					m, _ := amqp.DecodeMessage(stored.Payload)
					if other := shardOf[m.Body]; other != "" && other != broker {
						t.Fatalf("the group %v is at %s and at %s", m.Body, other, broker)
					}
					shardOf[m.Body] = broker
					sent--
				}
			}
		}
		if sent != 0 {
			t.Errorf("%d messages are in no shard", sent)
		}
	})
}

// QUEUE 3.10
func TestWaitingMessageFollowsItsTransaction(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{})
		n.Shards[0].Process.Kill()
		time.Sleep(10 * time.Second)
		s := n.Hub.Connect(t)
		l, x := s.Sender(Named, "q"), s.Controller().Declare()
		for i, body := range []string{"a1", "b", "a2"} {
			l.Send(InGroup(n.Groups[i%2], body), x.Enlist)
		}
		if o := x.Discharge(false); o.Code != amqp.CodeAccepted {
			t.Fatalf("the commit has the outcome %v", o)
		}
		n.Hub.ExpectQueued("q", "b", "a1", "a2")
	})
}

// QUEUE 3.3
func TestSurplusMessageOfAGroupExpires(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{})
		for i := range 2 {
			m := InGroup(n.Groups[i], fmt.Sprint(i))
			m.Header.TTL = amqp.Some[uint32](10_000)
			n.Shards[i].Connect(t).Sender(Named, "q").Put(m)
		}
		in := n.Hub.Connect(t).Receiver("q")
		time.Sleep(time.Second)
		in.Grant(1) // each shard sends one
		Accept(in.Receive(1)...)
		time.Sleep(time.Minute)
		in.Grant(1)
		time.Sleep(time.Second)
		in.Check(in.Unread(), nil)
	})
}

// QUEUE 3.3
func TestGroupKeepsItsOrderWhileALargeMessageIsInFlight(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{})
		large := LargeBody(4 << 20)
		n.Shards[0].Connect(t).Sender(Named, "q").Put(InGroup(n.Groups[0], "first"), InGroup(n.Groups[0], large))
		n.Shards[1].Connect(t).Sender(Named, "q").Put(InGroup(n.Groups[1], "other"), InGroup(n.Groups[1], "other"))
		in := n.Hub.Connect(t).Receiver("q")
		time.Sleep(time.Second)
		t.Network.Delay(simnet.Between("H", "A"), 300*time.Millisecond)
		in.Grant(2)
		time.Sleep(6 * time.Second)
		in.Grant(10)
		time.Sleep(2 * time.Minute)
		if got := Bodies(in.Unread()); !slices.Equal(got, []string{"other", "other", "first", large}) {
			t.Errorf("got %.8q, want the large message last", got)
		}
	})
}

// QUEUE 3.10
func TestTransactionIsNotHeldUpByOtherWaitingMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{})
		n.Shards[0].Process.Kill()
		time.Sleep(10 * time.Second)
		s := n.Hub.Connect(t)
		l, c := s.Sender(Named, "q"), s.Controller()
		l.Send(InGroup(n.Groups[0], "waits"), Presettled)
		undone := c.Declare()
		for l.Within(time.Second, func() bool { return l.Credit() > 0 }) {
			l.Send(InGroup(n.Groups[0], "takes credit"), undone.Enlist)
		}
		began := time.Now()
		undone.Rollback()
		x := c.Declare()
		x.Post(l, InGroup(n.Groups[1], "b"), InGroup(n.Groups[0], "a"))
		x.Commit()
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the rollback and the next transaction have taken %v", took)
		}
		n.ExpectDepths(t, 0, 2)
	})
}

// The diagnosis names an offline shard, although the queue works at the other one.
func TestOfflineShardIsReported(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{})
		n.Shards[1].Process.Kill()
		time.Sleep(time.Minute)
		manager := n.Hub.Agent(t)
		manager.Await("knownBroker", "B:broker", Attributes{"online": false, "awaitedCount": 1})
		status, err := manager.Call("READ", "nameStatus", "q", nil)
		if text := fmt.Sprint(status); !strings.Contains(text, "has a shard whose broker") || !strings.Contains(text, "forget --name B:broker") {
			t.Errorf("the status is %v, error %v, want the offline shard", status, err)
		}
	})
}
