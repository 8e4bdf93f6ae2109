package topics

import (
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// These tests are about the user to whom a subscription belongs (QUEUE 7.10). All clients state the client id till.

func tillAs(t *Simulation, port int, user string) *Session {
	if user == "" {
		return DialAs(t, port, "till").Session()
	}
	return LoginAs(t, port, user, "till").Session()
}

func updateAt(t *Simulation, r *Router, entityType, name string, changes Attributes) {
	t.Helper()
	var body amqp.Map
	for key, value := range changes {
		body = append(body, amqp.MapEntry{Key: key, Value: value})
	}
	request := amqp.Map{{Key: "operation", Value: "UPDATE"}, {Key: "type", Value: "org.apache.qpid.dispatch." + entityType}, {Key: "name", Value: name}}
	if _, err := r.Agent(t).Request(request, body); err != nil {
		t.Fatal(err)
	}
}

// expectBacklog resumes the durable subscription, takes its messages and disconnects.
func expectBacklog(t *Simulation, port int, user string, bodies ...string) {
	t.Helper()
	s := tillAs(t, port, user)
	r := s.Receiver("news", DurableSubscriber("prices"))
	r.AcceptAll()
	time.Sleep(2 * time.Second)
	r.Check(r.Unread(), bodies)
	s.Conn.Close()
	time.Sleep(time.Second)
}

// expectKeptOut tries to resume the durable subscription, to replace it and to end it.
func expectKeptOut(t *Simulation, port int, user string) {
	t.Helper()
	for _, attach := range []func(*Session) *Receiver{
		func(s *Session) *Receiver { return s.Receiver("news", DurableSubscriber("prices")) },
		func(s *Session) *Receiver { return s.Receiver("other", DurableSubscriber("prices")) },
		func(s *Session) *Receiver { return s.FindSubscription("prices") },
	} {
		s := tillAs(t, port, user)
		attach(s).ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "clientIds")
		s.Conn.Close()
	}
}

func TestSubscriptionBelongsToItsCreator(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), TopicSection("news"), TopicSection("other"))
		e := Edge(t, "E").Join(a)
		direct := a.Listen(Attributes{"role": "broker", "authenticatePeer": "yes", "saslMechanisms": "PLAIN"})
		ports := []int{a.WithUsers("$default"), e.WithUsers("$default"), direct}
		Start(a, e)
		e.AwaitOnline(a)
		expectBacklog(t, ports[0], "alice")
		for _, change := range []func(){
			func() {},
			func() { updateAt(t, a, "topic", "news", Attributes{"maxCount": 500}) },
			func() {
				a.Process.Kill()
				Start(a)
				e.AwaitOnline(a)
			},
		} {
			change()
			for _, port := range ports {
				a.Publish("news", "kept")
				expectKeptOut(t, port, "bob")
				expectKeptOut(t, e.Clients, "")
				expectBacklog(t, port, "alice", "kept")
			}
		}
		a.AwaitLog(`belongs to "alice", so user "bob" is refused`)

		withClientID := func(a *amqp.Attach) {
			SharedSubscriber("pool", false)(a)
			a.Source.Capabilities = Symbols("topic", "shared")
		}
		for _, subscriber := range []LinkOption{withClientID, SharedSubscriber("pool", false)} {
			tillAs(t, ports[0], "alice").Receiver("news", subscriber).ExpectAttached()
		}
		tillAs(t, ports[1], "alice").Receiver("news", withClientID).ExpectAttached()
		tillAs(t, ports[1], "bob").Receiver("news", withClientID).ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "another user")
		tillAs(t, ports[1], "bob").Receiver("news", SharedSubscriber("pool", false)).ExpectAttached()
	})
}

func TestSubscriptionPassesToAnotherUser(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), TopicSection("news"), TopicSection("other"), VhostPolicy,
			RouterVhost("sharing", `"sources": "*", "clientIds": "till"`))
		users, sharing := a.WithUsers("$default"), a.WithUsers("sharing")
		direct := a.Listen(Attributes{"role": "broker", "authenticatePeer": "yes", "saslMechanisms": "PLAIN", "policyVhost": "sharing"})
		Start(a)
		expectBacklog(t, a.Clients, "")
		a.Publish("news", "for the first user")
		expectBacklog(t, users, "alice", "for the first user")
		expectKeptOut(t, users, "bob")

		for _, port := range []int{sharing, direct} {
			a.Publish("news", "shared")
			expectBacklog(t, port, "bob", "shared")
		}
		a.Agent(t).Await("subscription", "news/$sub/till/prices", Attributes{"user": "alice"})

		a.Publish("news", "renamed")
		updateAt(t, a, "subscription", "news/$sub/till/prices", Attributes{"user": "bob"})
		expectKeptOut(t, users, "alice")
		expectBacklog(t, users, "bob", "renamed")
		updateAt(t, a, "subscription", "news/$sub/till/prices", Attributes{"user": ""})
		expectBacklog(t, a.Clients, "")
	})
}

const siteRights = `"sources": "news, $subscription, E, F, G", "targets": "news", "managementScope": "none"`

func TestSubscriptionOfASiteDependsOnlyOnItsLogin(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", TopicSection("news"), VhostPolicy, RouterVhost("east", siteRights), RouterVhost("west", siteRights))
		atHub, all := hub.WithUsers("$default"), []*Router{hub}
		site := func(id, login, vhost string) int {
			uplink := hub.Listen(Attributes{"role": "edge", "authenticatePeer": "yes", "saslMechanisms": "PLAIN", "policyVhost": vhost})
			e := Edge(t, id, Section("connector", Attributes{"role": "edge", "host": "127.0.0.1", "port": uplink,
				"saslMechanisms": "PLAIN", "saslUsername": login, "saslPassword": "pass:" + login}))
			all = append(all, e)
			return e.WithUsers("$default")
		}
		home, otherVhost, otherLogin := site("E", "bob", "east"), site("F", "bob", "west"), site("G", "alice", "east")
		Start(all...)
		for _, e := range all[1:] {
			e.AwaitOnline(hub)
		}
		resumeAt := func(ports ...int) {
			t.Helper()
			for _, port := range ports {
				hub.Publish("news", "kept")
				expectBacklog(t, port, "alice", "kept")
			}
		}
		expectBacklog(t, home, "alice")
		resumeAt(otherVhost, atHub, home)
		hub.Agent(t).Await("subscription", "news/$sub/till/prices", Attributes{"user": "alice at site bob"})

		s := tillAs(t, otherLogin, "alice")
		s.Receiver("news", DurableSubscriber("prices")).ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "a site with another login")
		s.Conn.Close()
		s = tillAs(t, otherLogin, "alice")
		s.FindSubscription("prices").ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "a site with another login")
		s.Conn.Close()

		update := amqp.Map{{Key: "operation", Value: "UPDATE"}, {Key: "type", Value: "org.apache.qpid.dispatch.subscription"}, {Key: "name", Value: "news/$sub/till/prices"}}
		if _, err := hub.Agent(t).Request(update, amqp.Map{{Key: "user", Value: "alice at site "}}); err == nil || !strings.Contains(err.Error(), "names no site") {
			t.Errorf("a user with an empty site gets %v", err)
		}
		updateAt(t, hub, "subscription", "news/$sub/till/prices", Attributes{"user": "alice"})
		resumeAt(otherLogin, home, atHub)
		tillAs(t, home, "bob").Receiver("news", DurableSubscriber("prices")).ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "another user")
	})
}

func TestSubscriptionKeepsItsSiteThroughAMerge(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", TopicSection("news"))
		b := Interior(t, "B", TopicSection("news"), VhostPolicy, RouterVhost("sites", siteRights))
		e := Edge(t, "E")
		e.ConnectTo(b.Listen(Attributes{"role": "edge", "policyVhost": "sites"}))
		port := e.WithUsers("$default")
		Start(a)
		a.Consume("news", subscriberAt(a))
		time.Sleep(time.Minute)
		Start(b, e)
		e.AwaitOnline(b)
		expectBacklog(t, port, "alice")
		b.Join(a)
		a.Reload()
		b.Reload()
		a.Agent(t).Await("subscription", "news/$sub/till/prices", Attributes{"user": "alice at site anonymous"})
	})
}

func TestSubscriptionKeepsItsUserThroughAFailover(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c := NewCluster(t, []string{TopicSection("news"), TopicSection("other")})
		access := Interior(t, "X").Join(c.Members...)
		port := access.WithUsers("$default")
		Start(append(c.Members, access)...)
		c.AwaitLeader()
		AwaitTopic(t, access.Clients, "news")
		expectBacklog(t, port, "alice")
		access.Publish("news", "kept")
		c.FailOver()
		time.Sleep(10 * time.Second)
		expectKeptOut(t, port, "bob")
		expectBacklog(t, port, "alice", "kept")
	})
}

func TestSubscriptionKeepsItsUserAtTheSecondSite(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a, b := Interior(t, "A", ReplicatedSection("topic", "news"), ReplicatedSection("topic", "other")), Interior(t, "B")
		FormSites(a, b.Join(a))
		port := b.WithUsers("$default")
		Start(a, b)
		b.AwaitOnline(a)
		expectBacklog(t, b.Clients, "")
		expectBacklog(t, port, "alice")
		a.Publish("news", "kept")
		b.AwaitReplica("news/$sub/till/prices", 1)
		b.PromoteAll(false)
		time.Sleep(10 * time.Second)
		expectKeptOut(t, port, "bob")
		expectBacklog(t, port, "alice", "kept")
	})
}
