package queues

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	raft "qdrouter/broker/cluster"
	"qdrouter/config"
	"qdrouter/tests/internal/simnet"
)

// formClusters gives routers several brokers, each with a cluster of its name.
func formClusters(members []*router, brokers []string, settings attributes) {
	for _, name := range brokers {
		var addresses []string
		for _, r := range members {
			addresses = append(addresses, fmt.Sprintf("%s=127.0.0.1:%d", r.id, platformOf(r.t).freePort()))
		}
		all := attributes{"name": "cluster-" + name, "broker": name, "members": strings.Join(addresses, ",")}
		maps.Copy(all, settings)
		for _, r := range members {
			r.sections = append(r.sections, section("broker", attributes{"name": name, "dataDir": r.t.TempDir()}), section("brokerCluster", all))
		}
	}
}

// sharedRouters are three routers with the clusters b1, b2 and b3. Each has a shard of the queue q.
type sharedRouters struct {
	t       *simulation
	members []*router
	access  *router
}

var sharedBrokers = []string{"b1", "b2", "b3"}

// startSharedRouters returns when router A leads all clusters.
func startSharedRouters(t *simulation, settings attributes, sections ...string) *sharedRouters {
	n := &sharedRouters{t: t}
	for _, name := range sharedBrokers {
		sections = append(sections, section("queue", attributes{"name": "q", "broker": name}))
	}
	for _, id := range []string{"A", "B", "C"} {
		n.members = append(n.members, interior(t, id, sections...).join(n.members...))
	}
	formClusters(n.members, sharedBrokers, settings)
	n.access = interior(t, "X").join(n.members[:2]...)
	start(append(n.members, n.access)...)
	time.Sleep(10 * time.Second)
	n.gatherLeaders()
	return n
}

func (n *sharedRouters) member(router int, broker string) *raft.Member {
	return n.members[router].process.(*simProcess).Cluster(broker)
}

// gatherLeaders makes router A the leader of all clusters, as the drains of the other routers would.
func (n *sharedRouters) gatherLeaders() {
	for _, to := range []string{"B", "A"} { // A may have led them all for some time already
		for _, name := range sharedBrokers {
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
		for _, name := range sharedBrokers {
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
	simulate(t, 5*time.Millisecond, func(t *simulation) {
		n := startSharedRouters(t, nil)
		in := n.access.connect(t).receiver("q")
		in.grant(1 << 20)
		const count = 600
		var sent []*delivery
		done := make(chan struct{})
		defer func() { <-done }()
		go func() {
			defer close(done)
			s := n.access.connect(t)
			relayed, direct := s.sender(anonymous, "q"), s.sender(named, "q")
			for i := range count {
				sent = append(sent, relayed.send(inGroup(fmt.Sprint("anonymous", i%20), fmt.Sprint(i))),
					direct.send(inGroup(fmt.Sprint("named", i%20), fmt.Sprint(i))))
				time.Sleep(100 * time.Millisecond)
			}
		}()
		n.expectLeaders(18*time.Second, "AAA", 0)
		n.expectLeaders(15*time.Second, "AAB", 1)
		n.expectLeaders(25*time.Second, "ABC", 1)
		<-done
		for _, d := range sent {
			d.expectOutcome(amqp.CodeAccepted)
		}
		n.expectLeaders(2*time.Minute, "ABC", 0)
		received, groups := in.unread(), map[string][]string{}
		for _, d := range received {
			groups[d.message.Properties.GroupID.V] = append(groups[d.message.Properties.GroupID.V], d.body())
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
	simulated(t, "turned off", func(t *simulation) {
		startSharedRouters(t, attributes{"spreadLeaders": false}).expectLeaders(90*time.Second, "AAA", 0)
	})
	simulated(t, "chosen by an operator", func(t *simulation) {
		n := startSharedRouters(t, nil)
		for _, name := range sharedBrokers[:2] {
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
	simulated(t, "with a queue that is not durable", func(t *simulation) {
		var scratch []string
		for _, name := range sharedBrokers[:2] {
			scratch = append(scratch, section("queue", attributes{"name": "scratch-" + name, "broker": name, "durable": false}))
		}
		n := startSharedRouters(t, nil, scratch...)
		n.access.publish("scratch-b1", "kept")
		n.expectLeaders(90*time.Second, "AAB", 1)
		n.access.expectQueued("scratch-b1", "kept")
		n.members[0].awaitLog(`"scratch-b1" is not durable`)
	})
	simulated(t, "with consumers that cannot be resumed", func(t *simulation) {
		n := startSharedRouters(t, nil, section("queue", attributes{"name": "routed", "broker": "b1", "waypoint": false}),
			section("linkRoute", attributes{"prefix": "routed", "direction": "in", "containerId": "b1"}),
			section("linkRoute", attributes{"prefix": "routed", "direction": "out", "containerId": "b1"}))
		a := n.members[0]
		time.Sleep(5 * time.Second)
		a.connect(t).receiver("routed")
		n.expectLeaders(90*time.Second, "ABC", 2)
		a.awaitLog(`"routed" has a consumer that cannot be resumed`)
		if !a.process.(*simProcess).leads("b1") {
			t.Error("the cluster with the consumer has moved")
		}
	})
	simulated(t, "with senders that cannot be resumed", func(t *simulation) {
		n := startSharedRouters(t, nil, section("queue", attributes{"name": "routed", "broker": "b1", "waypoint": false}),
			section("linkRoute", attributes{"prefix": "routed", "direction": "in", "containerId": "b1"}))
		time.Sleep(5 * time.Second)
		n.members[0].connect(t).sender(named, "routed")
		n.expectLeaders(90*time.Second, "ABC", 2)
		n.members[0].awaitLog(`"routed" has a sender that cannot be resumed`)
	})
	for _, kind := range senderKinds {
		simulated(t, "with presettled messages from a sender that is "+string(kind), func(t *simulation) {
			n := startSharedRouters(t, nil)
			s := n.access.connect(t).sender(kind, "q")
			for i := range 30 {
				s.send(inGroup(fmt.Sprint(i), "m"), presettled)
			}
			n.expectLeaders(90*time.Second, "AAA", 0)
			n.members[0].awaitLog("presettled messages")
		})
	}
	simulated(t, "with a full queue", func(t *simulation) {
		n := startSharedRouters(t, nil, section("queue", attributes{"name": "small", "broker": "b1", "maxCount": 1}))
		n.access.publish("small", "m")
		n.expectLeaders(90*time.Second, "ABC", 2)
		n.members[0].awaitLog(`"small" is full`)
	})
	simulated(t, "away from a router that is cut off", func(t *simulation) {
		n := startSharedRouters(t, nil)
		heal := t.network.Block(simnet.Around("B"))
		n.expectLeaders(90*time.Second, "AAC", 1)
		heal()
		n.expectLeaders(90*time.Second, "ABC", 1)
	})
}

// MG 9.1: which shard a name means must not depend on the clusters that a router leads.
func TestNameSelectsNoneOfARoutersShards(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startSharedRouters(t, nil)
		for _, pause := range []time.Duration{5 * time.Second, 3 * time.Minute} { // before and after the leaders spread
			time.Sleep(pause)
			for _, r := range n.members {
				_, err := r.agent(t).call("DELETE", "queue", "q", nil)
				t.expectError(err, "status 400, Several brokers have a queue 'q': give the identity, one of b1/q, b2/q, b3/q")
			}
		}
		for _, name := range sharedBrokers[:2] {
			_, err := n.access.agent(t).request(amqp.Map{{Key: "operation", Value: "DELETE"}, {Key: "type", Value: config.LongName("queue")},
				{Key: "identity", Value: name + "/q"}}, amqp.Map{})
			if err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		for _, r := range n.members {
			r.agent(t).await("queue", "q", attributes{"identity": "b3/q"})
		}
		n.members[0].agent(t).mustCreate("topic", "q", attributes{"broker": "b1", "force": true})
		time.Sleep(time.Second)
		for _, r := range n.members { // a topic is no shard of the queue
			r.agent(t).must("PURGE", "queue", "q", nil)
			r.agent(t).await("topic", "q", attributes{"identity": "b1/q"})
		}
	})
}
