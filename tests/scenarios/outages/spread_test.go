package outages

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	raft "qdrouter/broker/cluster"
	"qdrouter/config"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// sharedRouters are three routers with the clusters b1, b2 and b3. Each has a shard of the queue q.
type sharedRouters struct {
	t       *Simulation
	members []*Router
	access  *Router
}

// startSharedRouters returns when router A leads all clusters.
func startSharedRouters(t *Simulation, settings Attributes, sections ...string) *sharedRouters {
	n := &sharedRouters{t: t}
	for _, name := range SharedBrokers {
		sections = append(sections, Section("queue", Attributes{"name": "q", "broker": name}))
	}
	for _, id := range []string{"A", "B", "C"} {
		n.members = append(n.members, Interior(t, id, sections...).Join(n.members...))
	}
	FormClusters(n.members, SharedBrokers, settings)
	n.access = Interior(t, "X").Join(n.members[:2]...)
	Start(append(n.members, n.access)...)
	time.Sleep(10 * time.Second)
	n.gatherLeaders()
	return n
}

func (n *sharedRouters) member(router int, broker string) *raft.Member {
	return n.members[router].Process.(*SimProcess).Cluster(broker)
}

// gatherLeaders makes router A the leader of all clusters, as the drains of the other routers would.
func (n *sharedRouters) gatherLeaders() {
	for _, to := range []string{"B", "A"} { // A may have led them all for some time already
		for _, name := range SharedBrokers {
			if err := n.member(0, name).Transfer(to); err != nil {
				n.t.Fatal(err)
			}
		}
	}
}

// expectLeaders lets time pass, and then checks the sorted ids of the leaders and the number of elections meanwhile.
func (n *sharedRouters) expectLeaders(after time.Duration, want string, elections uint64) {
	n.t.Helper()
	look := func() (leaders []string, terms uint64) {
		for _, name := range SharedBrokers {
			s := n.member(0, name).Status()
			leaders, terms = append(leaders, s.Leader), terms+s.Term
		}
		return slices.Sorted(slices.Values(leaders)), terms
	}
	_, before := look()
	time.Sleep(after)
	if leaders, terms := look(); strings.Join(leaders, "") != want || terms-before != elections {
		n.t.Fatalf("after %v the leaders are %v, with %d elections; want %s, with %d", after, leaders, terms-before, want, elections)
	}
}

// QUEUE 9.7
func TestLeadersSpreadUnderLoad(t *testing.T) {
	t.Parallel()
	Simulate(t, 5*time.Millisecond, func(t *Simulation) {
		n := startSharedRouters(t, nil)
		in := n.access.Connect(t).Receiver("q")
		in.Grant(1 << 20)
		const count = 600
		var sent []*Delivery
		done := make(chan struct{})
		defer func() { <-done }()
		go func() {
			defer close(done)
			s := n.access.Connect(t)
			relayed, direct := s.Sender(Anonymous, "q"), s.Sender(Named, "q")
			for i := range count {
				sent = append(sent, relayed.Send(InGroup(fmt.Sprint("anonymous", i%20), fmt.Sprint(i))),
					direct.Send(InGroup(fmt.Sprint("named", i%20), fmt.Sprint(i))))
				time.Sleep(100 * time.Millisecond)
			}
		}()
		n.expectLeaders(18*time.Second, "AAA", 0)
		n.expectLeaders(15*time.Second, "AAB", 1)
		n.expectLeaders(25*time.Second, "ABC", 1)
		<-done
		for _, d := range sent {
			d.ExpectOutcome(amqp.CodeAccepted)
		}
		n.expectLeaders(2*time.Minute, "ABC", 0)
		received, groups := in.Unread(), map[string][]string{}
		for _, d := range received {
			groups[d.Message.Properties.GroupID.V] = append(groups[d.Message.Properties.GroupID.V], d.Body())
		}
		for group, got := range groups {
			var first int
			fmt.Sscan(got[0], &first)
			for i, body := range got {
				if body != fmt.Sprint(first+20*i) {
					t.Fatalf("the group %s has the messages %v", group, got)
				}
			}
		}
		if len(received) != 2*count {
			t.Errorf("%d messages have arrived, want %d", len(received), 2*count)
		}
	})
}

// QUEUE 9.7
func TestLeadersThatStay(t *testing.T) {
	t.Parallel()
	Simulated(t, "turned off", func(t *Simulation) {
		startSharedRouters(t, Attributes{"spreadLeaders": false}).expectLeaders(90*time.Second, "AAA", 0)
	})
	Simulated(t, "chosen by an operator", func(t *Simulation) {
		n := startSharedRouters(t, nil)
		for _, name := range SharedBrokers[:2] {
			if err := n.member(1, name).As("admin").Transfer("A"); err != nil {
				t.Fatal(err)
			}
		}
		n.expectLeaders(90*time.Second, "AAB", 1)
		if err := n.member(0, "b1").Transfer("B"); err != nil { // an election ends the choice
			t.Fatal(err)
		}
		n.expectLeaders(90*time.Second, "ABC", 1)
	})
	Simulated(t, "with a queue that is not durable", func(t *Simulation) {
		var scratch []string
		for _, name := range SharedBrokers[:2] {
			scratch = append(scratch, Section("queue", Attributes{"name": "scratch-" + name, "broker": name, "durable": false}))
		}
		n := startSharedRouters(t, nil, scratch...)
		n.access.Publish("scratch-b1", "kept")
		n.expectLeaders(90*time.Second, "AAB", 1)
		n.access.ExpectQueued("scratch-b1", "kept")
		n.members[0].AwaitLog(`"scratch-b1" is not durable`)
	})
	Simulated(t, "with consumers that cannot be resumed", func(t *Simulation) {
		n := startSharedRouters(t, nil, Section("queue", Attributes{"name": "routed", "broker": "b1", "waypoint": false}),
			Section("linkRoute", Attributes{"prefix": "routed", "direction": "in", "containerId": "b1"}),
			Section("linkRoute", Attributes{"prefix": "routed", "direction": "out", "containerId": "b1"}))
		a := n.members[0]
		time.Sleep(5 * time.Second)
		a.Connect(t).Receiver("routed")
		n.expectLeaders(90*time.Second, "ABC", 2)
		a.AwaitLog(`"routed" has a consumer that cannot be resumed`)
		if !a.Process.(*SimProcess).Leads("b1") {
			t.Error("the cluster with the consumer has moved")
		}
	})
	Simulated(t, "with senders that cannot be resumed", func(t *Simulation) {
		n := startSharedRouters(t, nil, Section("queue", Attributes{"name": "routed", "broker": "b1", "waypoint": false}),
			Section("linkRoute", Attributes{"prefix": "routed", "direction": "in", "containerId": "b1"}))
		time.Sleep(5 * time.Second)
		n.members[0].Connect(t).Sender(Named, "routed")
		n.expectLeaders(90*time.Second, "ABC", 2)
		n.members[0].AwaitLog(`"routed" has a sender that cannot be resumed`)
	})
	for _, kind := range SenderKinds {
		Simulated(t, "not for presettled messages from a sender that is "+string(kind), func(t *Simulation) {
			n := startSharedRouters(t, nil)
			s := n.access.Connect(t).Sender(kind, "q")
			for i := range 30 {
				s.Send(InGroup(fmt.Sprint(i), "m"), Presettled)
			}
			n.expectLeaders(90*time.Second, "ABC", 2)
		})
	}
	Simulated(t, "with a full queue", func(t *Simulation) {
		n := startSharedRouters(t, nil, Section("queue", Attributes{"name": "small", "broker": "b1", "maxCount": 1}))
		n.access.Publish("small", "m")
		n.expectLeaders(90*time.Second, "ABC", 2)
		n.members[0].AwaitLog(`"small" is full`)
	})
	Simulated(t, "away from a router that is cut off", func(t *Simulation) {
		n := startSharedRouters(t, nil)
		heal := t.Network.Block(simnet.Around("B"))
		n.expectLeaders(90*time.Second, "AAC", 1)
		heal()
		n.expectLeaders(90*time.Second, "ABC", 1)
	})
}

// MG 9.1: which shard a name means must not depend on the clusters that a router leads.
func TestNameSelectsNoneOfARoutersShards(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startSharedRouters(t, nil)
		for _, pause := range []time.Duration{5 * time.Second, 3 * time.Minute} { // before and after the leaders spread
			time.Sleep(pause)
			for _, r := range n.members {
				_, err := r.Agent(t).Call("DELETE", "queue", "q", nil)
				t.ExpectError(err, "status 400, Several brokers have a queue 'q': give the identity, one of b1/q, b2/q, b3/q")
			}
		}
		for _, name := range SharedBrokers[:2] {
			_, err := n.access.Agent(t).Request(amqp.Map{{Key: "operation", Value: "DELETE"}, {Key: "type", Value: config.LongName("queue")},
				{Key: "identity", Value: name + "/q"}}, amqp.Map{})
			if err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		for _, r := range n.members {
			r.Agent(t).Await("queue", "q", Attributes{"identity": "b3/q"})
		}
		n.members[0].Agent(t).MustCreate("topic", "q", Attributes{"broker": "b1", "force": true})
		time.Sleep(time.Second)
		for _, r := range n.members { // a topic is no shard of the queue
			r.Agent(t).Must("PURGE", "queue", "q", nil)
			r.Agent(t).Await("topic", "q", Attributes{"identity": "b1/q"})
		}
	})
}
