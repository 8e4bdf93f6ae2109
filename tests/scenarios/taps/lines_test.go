package taps

import (
	"encoding/json"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/tap"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

func TestEveryKindOfDeliveryHasALine(t *testing.T) {
	routed := func(direction string) string {
		return Section("linkRoute", Attributes{"prefix": "routed", "direction": direction, "containerId": "broker"})
	}
	sections := []string{multicast, QueueSection("queue"), QueueSection("routed"), TopicSection("topic"), routed("in"), routed("out")}
	m := message("1", nil, "")
	for name, c := range map[string]struct {
		address string
		act     func(n *network)
		want    []string
	}{
		"another address": {"plain", func(n *network) {
			deliver(n.sender("s", "plain2"), n.consumer("c", "plain2"), m, amqp.StateAccepted)
		}, nil},
		"presettled": {"plain", func(n *network) {
			n.consumer("c", "plain")
			n.sender("s", "plain").Send(m, Presettled)
		}, []string{`from=s@\w  to=c@\w .* presettled`}},
		"no consumer": {"plain", func(n *network) {
			n.session(n.senders, "s").Sender(Anonymous, "plain").Send(m).Outcome()
		}, []string{`from=s@\w  to=\((none|via:H)\) .* released`}},
		"consumer leaves": {"plain", func(n *network) {
			c := n.consumer("c", "plain")
			n.sender("s", "plain").Send(m)
			c.Receive(1)
			c.Conn.Cut()
		}, []string{`from=s@\w  to=c@\w .* modified`}},
		"streamed": {"plain", func(n *network) {
			deliver(n.sender("s", "plain"), n.consumer("c", "plain"), Text(LargeBody(500_000)), amqp.StateAccepted)
		}, []string{`from=s@\w  to=c@\w .* accepted`}},
		"multicast": {"news", func(n *network) {
			n.consumer("c", "news").AcceptAll()
			n.consumer("d", "news").AcceptAll()
			n.sender("s", "news").Put(m)
		}, []string{`from=s@\w  to=[cd]@\w,[cd]@\w .* accepted`}},
		"topic": {"topic", func(n *network) {
			c := n.consumer("c", "topic")
			deliver(n.sender("s", "topic"), c, m, amqp.StateAccepted)
		}, []string{`enqueue  topic  from=s@.* accepted`, `dequeue  topic  from=s@\w  to=c@\w .* accepted`}},
		"anonymous to a queue": {"queue", func(n *network) {
			n.session(n.senders, "s").Sender(Anonymous, "queue").Put(m)
		}, []string{`enqueue  queue  from=s@.* accepted`}},
		"presettled to a queue": {"queue", func(n *network) {
			n.sender("s", "queue").Send(m, Presettled)
		}, []string{`enqueue  queue  from=s@.* presettled`}},
		"transaction without a queue": {"news", func(n *network) {
			n.consumer("c", "news")
			s := n.sender("s", "news")
			x := s.Session.Controller().Declare()
			x.Post(s, m)
			x.Rollback()
		}, []string{`from=s@\w  to=\(commit\) .* accepted`}},
		"returned to a queue": {"queue", func(n *network) {
			c := n.consumer("c", "queue")
			deliver(n.sender("s", "queue"), c, m, StateFailed)
		}, []string{`enqueue`, `dequeue .* modified`}},
		"transaction": {"queue", func(n *network) {
			s := n.sender("s", "queue")
			x := s.Session.Controller().Declare()
			x.Post(s, m)
			x.Commit()
			c := n.consumer("c", "queue")
			x = c.Session.Controller().Declare()
			x.Acknowledge(c.Receive(1)[0])
			x.Commit()
		}, []string{`enqueue .* accepted`, `dequeue .* accepted`}},
		"link route": {"routed", func(n *network) {
			deliver(n.sender("s", "routed"), n.consumer("c", "routed"), m, amqp.StateAccepted)
		}, []string{`enqueue  routed  from=s@\w .* accepted`, `dequeue  routed  from=s@\w  to=c@\w .* accepted`}},
	} {
		t.Run(name, func(t *testing.T) {
			forNetworks(t, sections, func(n *network) {
				run := n.tap(tap.Selection{Address: c.address})
				c.act(n)
				run.Expect(c.want...)
			})
		})
	}
}

func TestDroppedMessageIsNotShownAsSent(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t)
		Start(r)
		run := t.Tap(r.Clients, tap.Selection{Address: "a"}, TapOptions{})
		s := r.Connect(t).Sender(Anonymous, "a")
		s.Send(message("nobody", nil, ""), Presettled)
		time.Sleep(time.Second)
		c := r.Connect(t).Receiver("a")
		s.Send(message("unsent", nil, ""), Presettled)
		time.Sleep(time.Second)
		c.Conn.Cut()
		run.Expect(`id=nobody .* dropped`, `id=unsent .* dropped`)
	})
}

func TestClientsTextStaysText(t *testing.T) {
	forNetworks(t, plain, func(n *network) {
		const evil = "x\x1b[2J\n00:00 forged\u202e\""
		m := message(evil, []byte{0, 1}, evil)
		m.Properties.Subject, m.Body = amqp.Some(strings.Repeat("s", 1000)), evil+strings.Repeat("b", 1000)
		c := n.consumer(evil, "a")
		without, with := n.tap(tap.Selection{Address: "a"}), n.tap(tap.Selection{Address: "a", Bodies: true})
		asJSON := n.Tap(n.operator.Clients, tap.Selection{Address: "a"}, TapOptions{JSON: true})
		deliver(n.sender("s", "a"), c, m, amqp.StateAccepted)
		quoted := regexp.QuoteMeta(strconv.Quote(evil))
		without.Expect(`^[ -~]* id=` + quoted + `  correlation-id=binary:0001 [ -~]* subject=s{256}\.\.\.$`)
		with.Expect(`^[ -~]* body="x[ -~]*b{200,256}\.\.\."$`)
		var got struct {
			MessageID string
			Body      *string
			Sender    struct{ Container string }
		}
		if lines := asJSON.Lines(); len(lines) != 1 || json.Unmarshal([]byte(lines[0]), &got) != nil || got.MessageID != evil || got.Body != nil || got.Sender.Container != "s" {
			n.Errorf("the JSON lines are %q", lines)
		}
	})
}

func TestTapThatCannotKeepUpCountsWhatItSkips(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		const count = 5000
		r := Standalone(t)
		Start(r)
		sink := r.Connect(t).Receiver("a")
		sink.Grant(count)
		run := t.Tap(r.Clients, tap.Selection{Address: "a"}, TapOptions{})
		s, began := r.Connect(t).Sender(Named, "a"), time.Now()
		for range count {
			s.Send(Text("m"), Presettled)
		}
		if sink.Receive(count); time.Since(began) > 100*time.Millisecond {
			t.Errorf("the messages have taken %v", time.Since(began))
		}
		shown, skipped := len(run.Lines()), 0
		for _, note := range regexp.MustCompile(`has skipped (\d+) lines`).FindAllStringSubmatch(run.Notes(), -1) {
			n, _ := strconv.Atoi(note[1])
			skipped += n
		}
		if skipped == 0 || shown+skipped != count {
			t.Errorf("%d lines are shown, and the notes are\n%s", shown, run.Notes())
		}
	})
}

func TestTapEndsWithItsClient(t *testing.T) {
	forNetworks(t, plain, func(n *network) {
		n.consumer("c", "a").AcceptAll()
		expectTaps := func(want int) {
			n.Helper()
			if got := n.consumers.Query(n, "tap", "address"); len(got) != want {
				n.Errorf("the taps are %v, want %d", got, want)
			}
		}
		counted := n.Tap(n.operator.Clients, tap.Selection{Address: "a"}, TapOptions{Count: 2})
		time.Sleep(2 * tap.Lease)
		expectTaps(1)
		ExpectEvent(n.Simulation, n.consumers, "change by request", "create tap")
		n.sender("s", "a").Put(Numbered(5)...)
		if err := counted.Err(); err != nil || len(counted.Lines()) != 2 {
			n.Errorf("error %v, and the lines %q", err, counted.Lines())
		}
		expectTaps(0)
		n.tap(tap.Selection{Address: "a"}).Interrupt()
		expectTaps(0)
		cut := n.tap(tap.Selection{Address: "a"})
		if cut.Disconnect(); cut.Err() == nil {
			n.Error("the tool reports no error for its lost connection")
		}
		time.Sleep(tap.Lease)
		expectTaps(0)
	})
}

func TestTapContinuesAfterARestart(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		site := Edge(t, "E").Join(hub)
		Start(hub, site)
		time.Sleep(3 * time.Second)
		run := t.Tap(hub.Clients, tap.Selection{Address: "a"}, TapOptions{})
		KillAndWait(site)
		Start(site)
		time.Sleep(time.Minute)
		s := site.Connect(t)
		s.Receiver("a").AcceptAll()
		s.Sender(Named, "a").Put(Text("m"))
		if run.Expect(`@E .* accepted`); !strings.Contains(run.Notes(), "Lines of router E are missing") {
			t.Errorf("the notes are %s", run.Notes())
		}
	})
}

func TestQueueOfAnExternalBroker(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", WaypointSection("jobs"))
		b := Interior(t, "B", WaypointSection("jobs")).Join(a)
		a.LinkTo(t.ExternalBroker(standin.Options{Name: "X", Container: "rabbit", Product: standin.RabbitMQ}), "jobs", nil)
		Start(a, b)
		time.Sleep(10 * time.Second)
		n := &network{t, b, b, a}
		c, run := n.consumer("c", "jobs"), n.tap(tap.Selection{Address: "jobs"})
		deliver(n.sender("s", "jobs"), c, message("1", nil, ""), outOfStock)
		run.Expect(`enqueue  jobs  from=s@B  to=rabbit@A.* accepted`, `dequeue  jobs  from=\S+  to=c@B .* rejected`)
	})
}

func TestInterruptedTapPrintsTheLinesThatItHolds(t *testing.T) {
	forNetworks(t, plain, func(n *network) {
		n.consumer("c", "a").AcceptAll()
		run := n.tap(tap.Selection{Address: "a"})
		n.sender("s", "a").Put(Text("m"))
		time.Sleep(300 * time.Millisecond)
		run.Interrupt()
		run.Expect(`from=s@`)
	})
}

// A broker confirms with an empty delivery that a consumer may keep a message of a lost link.
func TestResumedConsumerHasNoFurtherLine(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", QueueSection("queue"))
		site := Edge(t, "E").Join(hub)
		Start(hub, site)
		time.Sleep(5 * time.Second)
		n := &network{t, hub, site, site}
		c, run := n.consumer("c", "queue"), n.tap(tap.Selection{Address: "queue"})
		n.sender("s", "queue").Put(message("1", nil, ""))
		got := c.Receive(1)
		time.Sleep(time.Second)
		t.Network.Reset(simnet.Between("H", "E"))
		time.Sleep(10 * time.Second)
		Accept(got...)
		run.Expect(`enqueue .* id=1 .* accepted`, `dequeue .* to=c@E  id=1 .* none`)
	})
}
