package problems

import (
	"fmt"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// A dead-letter queue exists if the broker has it, or can create it from a template.
func TestDeadLetterTargets(t *testing.T) {
	t.Parallel()
	for target, exists := range map[string]bool{"dead": true, "/dead": true, "dlq.q": true, "dlq/q": true, "dlq-q": false, "dlqs": false} {
		Simulated(t, target, func(t *Simulation) {
			r := Standalone(t, Section("queue", Attributes{"name": "x", "deadLetterAddress": target}), QueueSection("dead"),
				Section("queueTemplate", Attributes{"prefix": "dlq"}))
			Start(r)
			time.Sleep(time.Minute)
			if exists {
				t.ExpectReport(r, "doctor", "no router lists", "cannot discard")
			} else {
				t.ExpectReport(r, "doctor", "^warn .* cannot discard messages: its deadLetterAddress "+target, "FAIL")
			}
		})
	}
}

// More consumers do not help a queue that is full of delayed messages.
func TestWhyNamesDelayedMessages(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		maxCount, delayed int
		want              string
	}{
		{10, 10, "^x: .* is full.* the delivery of 10 messages is scheduled for later.*\nNext: .*consumers cannot take delayed messages"},
		{10, 1, "^x: .* is full.* the delivery of 1 message is scheduled for later.*\nNext: .*add consumers"},
		{0, 10, "^x: the delivery of 10 messages is scheduled for later"},
	} {
		Simulated(t, fmt.Sprint(c.delayed, " of ", c.maxCount), func(t *Simulation) {
			r := Standalone(t, Section("queue", Attributes{"name": "x", "maxCount": c.maxCount, "flowStopCount": 0}))
			Start(r)
			s := r.Connect(t).Sender(Named, "x")
			for range c.delayed {
				s.Put(Delayed("m", 60_000))
			}
			s.Put(Numbered(10 - c.delayed)...)
			time.Sleep(5 * time.Second)
			t.ExpectReport(r, "x", c.want, "not blocked")
		})
	}
}

// Of two subscribers without credit, --why names only the one whose subscription has a backlog.
func TestWhyNamesTheSubscriberWithTheBacklog(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		r := Standalone(t, Section("topic", Attributes{"name": "x"}))
		Start(r)
		worker := DialAs(t, r.Clients, "worker").Session().Receiver("x", DurableSubscriber("a"))
		other := DialAs(t, r.Clients, "other").Session().Receiver("x", DurableSubscriber("b"))
		r.Connect(t).Sender(Named, "x").Put(Numbered(2)...)
		worker.Fetch("0")
		Accept(other.Fetch("0"))
		Accept(other.Fetch("1"))
		time.Sleep(15 * time.Second)
		t.ExpectReport(r, "x", "^x: Consumer worker .*has not settled 1 message", "Consumer other")
	})
}

func TestDoctorReportsTheLossOfTheLiveSite(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		p.First.Process.Kill()
		time.Sleep(time.Minute)
		t.ExpectReport(p.Hub, "doctor", "FAIL +The replicas at router B are not being updated: bridge bridge is connecting", "The promotion")
	})
}

func TestDoctorSuggestsAForcedPromotion(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		t.LoseTraffic(p.First, p.Hub)
		p.Second.PromoteAll(false)
		p.First.Process.Kill()
		time.Sleep(time.Minute)
		t.ExpectReport(p.Hub, "doctor", "FAIL +The promotion of orders at router B waits .* run qdreplicate -r B --promote orders --force\n", "not checked")
		p.Second.PromoteAll(true)
		time.Sleep(time.Minute)
		t.ExpectReport(p.Hub, "doctor", "routers checked", "The promotion")
	})
}

// EDGE 5.6: --doctor reports an edge connection that the interior router refuses, for as long as the connection lasts.
func TestDoctorReportsRefusedEdges(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		hub := Interior(t, "H", VhostPolicy, Section("vhost", Attributes{"hostname": "sites", "groups": `{
			"all": {"users": "*", "remoteHosts": "*", "sources": "_$qd.*, F", "targets": "*", "allowDynamicSource": true}
		}`}))
		site := Edge(t, "E")
		site.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "sites"}))
		Start(hub, site)
		time.Sleep(time.Hour)
		t.ExpectReport(site, "doctor", "FAIL +Router E is cut off from the network by H at ", "no router lists")
		KillAndWait(hub)
		t.ExpectReport(site, "doctor", "FAIL", "is cut off from the network by H")
	})
}

func TestDoctorReportsEventsThatNoSiteFetches(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), ReplicatedSection("queue", "x"), Section("replicationSource", Attributes{"name": "events", "maxSize": 100_000}))
		Start(r)
		time.Sleep(time.Minute)
		t.ExpectReport(r, "doctor", "^FAIL +No other site replicates the queues .* no bridge is attached to events", "are blocked")
		r.Connect(t).Sender(Named, "x").Put(Durable(LargeBody(90_000)))
		time.Sleep(time.Minute)
		t.ExpectReport(r, "doctor", "FAIL +Senders .* are blocked because the other site is not fetching the events of events", "No other site")
		t.ExpectReport(r, "x", "^x: Senders are blocked because another site is not fetching", "not blocked")
	})
}
