package queues

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

func inGroup(group, body string) *amqp.Message {
	m := durable(body)
	m.Properties.GroupID = amqp.Some(group)
	return m
}

// groupShards is the queue q with shards at routers A and B. The group groups[i] belongs to shards[i].
type groupShards struct {
	hub, edge *router
	shards    [2]*router
	groups    [2]string
}

func startGroupShards(t *simulation, settings attributes) *groupShards {
	n := &groupShards{hub: interior(t, "H")}
	n.edge = edge(t, "E").join(n.hub)
	settings["name"] = "q"
	for i, id := range []string{"A", "B"} {
		n.shards[i] = interior(t, id, storeSection(t), section("queue", settings)).join(n.hub)
	}
	start(n.hub, n.edge, n.shards[0], n.shards[1])
	time.Sleep(15 * time.Second)
	s := n.hub.connect(t)
	out, in := s.sender(named, "q"), s.receiver("q")
	for i := range 20 {
		group := fmt.Sprint("group", i)
		out.put(inGroup(group, "probe"))
		n.groups[n.depth(1)] = group
		accept(in.fetch("probe"))
		time.Sleep(time.Second)
	}
	s.conn.close()
	return n
}

func (n *groupShards) depth(shard int) int {
	q, _ := n.shards[shard].process.(*simProcess).Broker("broker").Queue("q")
	return int(q.Count)
}

func (n *groupShards) expectDepths(t *simulation, a, b int) {
	t.Helper()
	time.Sleep(time.Second)
	if n.depth(0) != a || n.depth(1) != b {
		t.Fatalf("the shards have %d and %d messages, want %d and %d", n.depth(0), n.depth(1), a, b)
	}
}

// flood sends presettled messages of a group for as long as the sender gets credit, and returns their number.
func flood(t *simulation, s *sender, group string) (sent int) {
	t.Helper()
	for ; s.within(10*time.Second, func() bool { return s.credit() > 0 }); sent++ {
		if sent == 1000 {
			t.Fatalf("the sender still has credit after %d messages that cannot be stored", sent)
		}
		s.send(inGroup(group, fmt.Sprint(sent)), presettled)
		time.Sleep(10 * time.Millisecond) // a change of the credit reaches the sender
	}
	time.Sleep(2 * time.Minute) // longer than a message with an outcome waits
	return sent
}

// QUEUE 3.10
func TestGroupStaysOnOneShard(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startGroupShards(t, attributes{})
		var want [2]int
		for _, r := range []*router{n.hub, n.edge, n.shards[0], n.shards[1]} {
			for _, kind := range senderKinds {
				for i, group := range n.groups {
					s := r.connect(t)
					l := s.sender(kind, "q")
					l.put(inGroup(group, "small"), inGroup(group, "small"), inGroup(group, largeBody(300<<10)))
					want[i] += 3
					if kind == named { // the group arrives after the router would start to stream
						late := inGroup(group, "late")
						late.MessageAnnotations = amqp.Map{{Key: amqp.Symbol("x-padding"), Value: largeBody(200 << 10)}}
						l.put(late)
						want[i]++
					}
					x := s.controller().declare()
					x.post(l, inGroup(group, "first"), durable("follows the first"), inGroup(group, "second"))
					x.commit()
					l.send(inGroup(group, "presettled"), presettled)
					want[i] += 4
					n.expectDepths(t, want[0], want[1])
				}
			}
		}
		n.hub.connect(t).sender(named, "q").put(numbered(10)...)
		n.expectDepths(t, want[0]+5, want[1]+5)
	})
}

// QUEUE 3.10
func TestTransactionWithGroupsOfTwoShardsCommitsAtOne(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startGroupShards(t, attributes{})
		s := n.edge.connect(t)
		x := s.controller().declare()
		x.post(s.sender(named, "q"), inGroup(n.groups[0], "a"), inGroup(n.groups[1], "b"))
		if o := x.discharge(false); o.code != amqp.CodeAccepted {
			t.Errorf("the commit has the outcome %v", o)
		}
		n.expectDepths(t, 2, 0)
		n.edge.awaitLog("whose group belongs to another shard")
	})
}

// QUEUE 3.10
func TestGroupWaitsForItsShard(t *testing.T) {
	t.Parallel()
	for _, kind := range senderKinds {
		simulated(t, string(kind), func(t *simulation) {
			n := startGroupShards(t, attributes{})
			s := n.edge.connect(t).sender(kind, "q")
			s.put(inGroup(n.groups[0], "0"))
			unblock := t.network.Block(simnet.Around("A"))
			waiting := []*delivery{s.send(inGroup(n.groups[0], "1"))} // it is in doubt
			time.Sleep(100 * time.Millisecond)
			n.shards[0].process.Kill()
			time.Sleep(10 * time.Second)
			waiting = append(waiting, s.send(inGroup(n.groups[0], "2")), s.send(inGroup(n.groups[0], "3")))
			s.put(inGroup(n.groups[1], "other"), durable("other"))
			if depth := n.depth(1); depth != 2 {
				t.Fatalf("the other shard has %d messages, want only its own 2", depth)
			}
			unblock()
			start(n.shards[0])
			for i := 4; i < 100; i++ { // none may overtake while the shard returns
				waiting = append(waiting, s.send(inGroup(n.groups[0], fmt.Sprint(i))))
				time.Sleep(200 * time.Millisecond)
			}
			for _, d := range waiting {
				d.expectOutcome(amqp.CodeAccepted)
			}
			n.expectDepths(t, 100, 2)
			in := n.hub.connect(t).receiver("q")
			in.grant(200)
			got := slices.DeleteFunc(in.receive(102), func(d *delivery) bool { return d.body() == "other" })
			in.check(got, numbers(0, 100))

			n.shards[0].process.Kill()
			time.Sleep(10 * time.Second)
			d := s.send(inGroup(n.groups[0], "too late"))
			time.Sleep(time.Minute)
			if o := d.outcome(); !o.rejectedWith("qd:queue-unavailable") {
				t.Errorf("after a minute without its shard, the message has the outcome %v", o)
			}
		})
	}
}

// QUEUE 3.10: the credit of the other shard does not let messages accumulate, and none is dropped.
func TestWaitingGroupUsesUpTheSendersCredit(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"full", "offline", "forgotten"} {
		simulated(t, state, func(t *simulation) {
			settings := attributes{}
			if state == "full" {
				settings["maxCount"] = 10
			}
			n := startGroupShards(t, settings)
			if state != "full" {
				n.shards[0].process.Kill()
				time.Sleep(10 * time.Second)
			}
			s := n.edge.connect(t).sender(named, "q")
			sent := flood(t, s, n.groups[0])
			if depth := n.depth(1); depth != 0 || sent == 0 {
				t.Fatalf("the other shard has %d of %d messages", depth, sent)
			}
			switch state {
			case "offline":
				start(n.shards[0])
			case "forgotten":
				n.hub.agent(t).must("FORGET", "knownBroker", "A:broker", nil)
			}
			in := n.hub.connect(t).receiver("q")
			for i := range sent {
				accept(in.fetch(fmt.Sprint(i)))
			}
			s.put(inGroup(n.groups[0], "the sender continues"))
		})
	}
}

// QUEUE 3.10: a shard's pause stops a sender with groups, so none of its presettled messages is in flight when the shard stops.
func TestDrainOfAShardLosesNoMessageOfAGroup(t *testing.T) {
	t.Parallel()
	simulate(t, 5*time.Millisecond, func(t *simulation) {
		n := startGroupShards(t, attributes{})
		s := n.edge.connect(t).sender(named, "q")
		s.put(inGroup(n.groups[0], "first"))
		p, sent := n.shards[0].process.(*simProcess), 1
		go p.drain()
		for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
			if locked(s.conn, s.credit) > 0 {
				s.send(inGroup(n.groups[0], "later"), presettled)
				sent++
			}
		}
		<-p.ended
		start(n.shards[0])
		time.Sleep(15 * time.Second)
		n.expectDepths(t, sent, 0)
	})
}

// QUEUE 3.3: another shard keeps using up the consumer's credit while messages of a group are on their way.
func TestGroupKeepsItsOrderAtAConsumerWithoutCredit(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startGroupShards(t, attributes{})
		slow, fast := n.shards[0].connect(t).sender(named, "q"), n.shards[1].connect(t).sender(named, "q")
		in := n.hub.connect(t).receiver("q")
		time.Sleep(time.Second)
		t.network.Delay(simnet.Between("H", "A"), 400*time.Millisecond)
		const count = 200
		random := rand.New(rand.NewPCG(1, 1))
		for i := range count {
			slow.put(inGroup(n.groups[0], fmt.Sprint(i)))
			if chance(random, 4) {
				in.grant(3)
			}
			if chance(random, 4) {
				fast.put(inGroup(n.groups[1], "other"), inGroup(n.groups[1], "other"))
			}
			time.Sleep(upTo(random, 300*time.Millisecond))
		}
		in.grant(10 * count)
		time.Sleep(5 * time.Second)
		in.check(slices.DeleteFunc(in.unread(), func(d *delivery) bool { return d.body() == "other" }), numbers(0, count))
	})
}

// QUEUE 3.10: routers that know the clusters in different ways choose alike, before and after the leaders change.
func TestRoutersAgreeOnTheClusterOfAGroup(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const queue = "site/q"
		hub, port := restrictingHub(t)
		var members []*router
		for _, id := range []string{"M1", "M2", "M3"} {
			r := interior(t, id).join(hub)
			for _, broker := range sharedBrokers {
				r.sections = append(r.sections, section("queue", attributes{"name": queue, "broker": broker}))
			}
			members = append(members, r)
		}
		formClusters(members, sharedBrokers, attributes{"spreadLeaders": false})
		restricted, late := edge(t, "E"), edge(t, "L").join(members[2])
		restricted.connectTo(port)
		start(hub, restricted)
		start(members...)
		time.Sleep(15 * time.Second)
		sent := 0
		sendAt := func(routers ...*router) {
			for _, r := range routers {
				s := r.connect(t).sender(named, queue)
				for i := range 20 {
					s.put(inGroup(fmt.Sprint(i), fmt.Sprint(i)))
					sent++
				}
			}
		}
		sendAt(hub, restricted, members[0], members[1])
		for _, broker := range sharedBrokers {
			if err := members[0].process.(*simProcess).Cluster(broker).Transfer("M1"); err != nil {
				t.Fatal(err)
			}
		}
		members[0].process.Kill()
		sendAt(restricted, hub, members[1])
		start(late)
		sendAt(late)

		shardOf := map[any]string{}
		for _, r := range members[1:] {
			for _, broker := range sharedBrokers {
				list, _ := r.process.(*simProcess).Broker(broker).Browse(queue, 0, -1) // a follower has none
				for _, stored := range list {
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
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startGroupShards(t, attributes{})
		n.shards[0].process.Kill()
		time.Sleep(10 * time.Second)
		s := n.hub.connect(t)
		l, x := s.sender(named, "q"), s.controller().declare()
		for i, body := range []string{"a1", "b", "a2"} {
			l.send(inGroup(n.groups[i%2], body), x.enlist)
		}
		if o := x.discharge(false); o.code != amqp.CodeAccepted {
			t.Fatalf("the commit has the outcome %v", o)
		}
		n.hub.expectQueued("q", "b", "a1", "a2")
	})
}

// QUEUE 3.3
func TestSurplusMessageOfAGroupExpires(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startGroupShards(t, attributes{})
		for i := range 2 {
			m := inGroup(n.groups[i], fmt.Sprint(i))
			m.Header.TTL = amqp.Some[uint32](10_000)
			n.shards[i].connect(t).sender(named, "q").put(m)
		}
		in := n.hub.connect(t).receiver("q")
		time.Sleep(time.Second)
		in.grant(1) // each shard sends one
		accept(in.receive(1)...)
		time.Sleep(time.Minute)
		in.grant(1)
		time.Sleep(time.Second)
		in.check(in.unread(), nil)
	})
}

// QUEUE 3.3
func TestGroupKeepsItsOrderWhileALargeMessageIsInFlight(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startGroupShards(t, attributes{})
		large := largeBody(4 << 20)
		n.shards[0].connect(t).sender(named, "q").put(inGroup(n.groups[0], "first"), inGroup(n.groups[0], large))
		n.shards[1].connect(t).sender(named, "q").put(inGroup(n.groups[1], "other"), inGroup(n.groups[1], "other"))
		in := n.hub.connect(t).receiver("q")
		time.Sleep(time.Second)
		t.network.Delay(simnet.Between("H", "A"), 300*time.Millisecond)
		in.grant(2)
		time.Sleep(6 * time.Second)
		in.grant(10)
		time.Sleep(2 * time.Minute)
		if got := bodies(in.unread()); !slices.Equal(got, []string{"other", "other", "first", large}) {
			t.Errorf("got %.8q, want the large message last", got)
		}
	})
}

// QUEUE 3.10
func TestTransactionIsNotHeldUpByOtherWaitingMessages(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startGroupShards(t, attributes{})
		n.shards[0].process.Kill()
		time.Sleep(10 * time.Second)
		s := n.hub.connect(t)
		l, c := s.sender(named, "q"), s.controller()
		l.send(inGroup(n.groups[0], "waits"), presettled)
		undone := c.declare()
		for l.within(time.Second, func() bool { return l.credit() > 0 }) {
			l.send(inGroup(n.groups[0], "takes credit"), undone.enlist)
		}
		began := time.Now()
		undone.rollback()
		x := c.declare()
		x.post(l, inGroup(n.groups[1], "b"), inGroup(n.groups[0], "a"))
		x.commit()
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the rollback and the next transaction have taken %v", took)
		}
		n.expectDepths(t, 0, 2)
	})
}

// The diagnosis names an offline shard, although the queue works at the other one.
func TestOfflineShardIsReported(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startGroupShards(t, attributes{})
		n.shards[1].process.Kill()
		time.Sleep(time.Minute)
		manager := n.hub.agent(t)
		manager.await("knownBroker", "B:broker", attributes{"online": false, "awaitedCount": 1})
		status, err := manager.call("READ", "nameStatus", "q", nil)
		if text := fmt.Sprint(status); !strings.Contains(text, "has a shard whose broker") || !strings.Contains(text, "forget --name B:broker") {
			t.Errorf("the status is %v, error %v, want the offline shard", status, err)
		}
	})
}
