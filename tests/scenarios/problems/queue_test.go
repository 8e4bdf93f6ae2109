package problems

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// A queueFault is caused by the client "culprit" at the address "x". provoke returns the repair.
type queueFault struct {
	name, kind   string
	settings     Attributes
	provoke      func(culprit, other *Session) (repair func())
	why, account string
}

func publishTen(s *Session) { s.Sender(Named, "x").Put(Numbered(10)...) }

// hangAtFirst lets the culprit take the first message and hang, while another consumer waits.
func hangAtFirst(messages ...*amqp.Message) func(culprit, other *Session) func() {
	return func(culprit, other *Session) func() {
		other.Sender(Named, "x").Put(messages...)
		hung := culprit.Receiver("x")
		hung.Fetch("0")
		other.Receiver("x").AcceptAll()
		return hung.Detach
	}
}

func selectNothing(culprit, other *Session) func() {
	r := culprit.Receiver("x", WithSelector("region = eu"))
	r.Grant(10)
	publishTen(other)
	return r.Detach
}

func starveStandby(culprit, other *Session) func() {
	publishTen(other)
	active := culprit.Receiver("x")
	Accept(active.Fetch("0"))
	other.Receiver("x").AcceptAll()
	return active.Detach
}

var queueFaults = []queueFault{
	{"too large", "queue", Attributes{"maxSize": 8000}, func(culprit, other *Session) func() {
		s := culprit.Sender(Named, "x")
		for range 10 {
			s.Send(Text(LargeBody(12000))).ExpectOutcome(amqp.CodeRejected)
		}
		return func() { other.Receiver("x").AcceptAll() }
	}, "The queue x has refused 10 of its last 10 messages, most recently from culprit at .*: .*maxSize", "10 messages: 10 refused"},
	{"no commit", "queue", Attributes{}, func(culprit, _ *Session) func() {
		s, c := culprit.Sender(Named, "x"), culprit.Controller()
		first, second := c.Declare(), c.Declare()
		first.Post(s, Numbered(3)...)
		first.Rollback()
		second.Post(s, Numbered(7)...)
		return second.Rollback
	}, "Sender culprit at .* has sent 7 messages to the queue x in a transaction", "10 messages: 7 uncommitted, 3 rolled back"},
	{"subscriber's selector", "topic", Attributes{}, selectNothing,
		`The selector "region = eu" of the subscription of client culprit has matched none of 10`, "10 messages: 10 matched by no subscription"},
	{"consumer's selector", "queue", Attributes{}, func(culprit, other *Session) func() {
		selectNothing(culprit, other)
		return func() { other.Receiver("x").AcceptAll() }
	}, `The queue x holds 10 .* "region = eu" of consumer culprit`, "10 messages: 10 ready"},
	{"owner of a group", "queue", Attributes{}, hangAtFirst(InGroup("g", "0"), InGroup("g", "1"), InGroup("h", "2")),
		"Consumer culprit at .* owns a message group", "3 messages: 1 ready, 1 unsettled, 1 delivered"},
	{"active consumer", "queue", Attributes{"singleActiveConsumer": true}, hangAtFirst(Numbered(3)...),
		"Consumer culprit at .* is the active consumer", "3 messages: 2 ready, 1 unsettled"},
	{"unsettled", "queue", Attributes{}, hangAtFirst(Numbered(3)...), "Consumer culprit .*has not settled", "3 messages: 1 unsettled, 2 delivered"},
	{"active consumer without credit", "queue", Attributes{"singleActiveConsumer": true}, starveStandby,
		"Consumer culprit at .* is the active consumer .* no credit", "10 messages: 9 ready, 1 delivered"},
	{"session window", "queue", Attributes{}, func(culprit, other *Session) func() {
		culprit.Conn.SessionWithWindow(0).Receiver("x").Grant(100)
		publishTen(other)
		return func() {
			culprit.Conn.Close()
			other.Receiver("x").AcceptAll()
		}
	}, "Consumer culprit at .* session window .* is closed; 10 messages wait", "10 messages: 10 unsettled"},
	{"failing message", "queue", Attributes{}, func(culprit, other *Session) func() {
		publishTen(other)
		for range 20 {
			r := culprit.Receiver("x")
			r.Fetch("0")
			r.Detach()
			time.Sleep(600 * time.Millisecond)
		}
		return func() { other.Receiver("x").AcceptAll() }
	}, "The message at position 1 of the queue x keeps failing: .* 20 delivery attempts, the latest at consumer culprit", "10 messages: 10 ready"},
	{"no consumer", "queue", Attributes{}, func(_, other *Session) func() {
		publishTen(other)
		return func() { other.Receiver("x").AcceptAll() }
	}, "The queue x has no consumer", "10 messages: 10 ready"},
}

// --why names each fault at once. It is a warning once it has lasted, and until it is repaired.
func TestFaultsOfAQueuesClients(t *testing.T) {
	t.Parallel()
	for _, c := range queueFaults {
		Simulated(t, c.name, func(t *Simulation) {
			c.settings["name"] = "x"
			host, access := StartHostAndAccess(t, nil, Section(c.kind, c.settings))
			repair := c.provoke(DialAs(t, access.Clients, "culprit").Session(), access.Connect(t))
			time.Sleep(3 * time.Second)
			t.ExpectReport(host, "doctor", "no router lists", "FAIL")
			time.Sleep(10 * time.Second)
			t.ExpectReport(access, "x", "^x: "+c.why+"(?s:.*) x was offered "+c.account+`\.`, "not blocked")
			time.Sleep(5 * time.Minute)
			status := map[string]string{"queue": "warn", "topic": "info"}[c.kind] // a subscriber may wait for a rare event
			t.ExpectReport(host, "doctor", "(?m)^"+status+" +Address x: "+c.why, "FAIL|"+c.why+"(?s:.*)"+c.why)
			repair()
			time.Sleep(10 * time.Minute)
			t.ExpectReport(host, "doctor", "no router lists", "FAIL")
		})
	}
}

func TestWhyNamesWhatDecidesTheFateOfMessages(t *testing.T) {
	t.Parallel()
	queue := func(setting string, value any) string {
		return Section("queue", Attributes{"name": "x", setting: value})
	}
	topic := Section("topic", Attributes{"name": "x"})
	repeat := func(m *amqp.Message) func(_, _ *Session) {
		return func(s, _ *Session) { s.Sender(Named, "x").Put(m, m, m, m, m) }
	}
	keyed, stale := Text("m"), Text("m")
	keyed.ApplicationProperties = amqp.Map{{Key: "type", Value: "order"}}
	stale.Properties = &amqp.Properties{AbsoluteExpiryTime: amqp.Some(amqp.Timestamp(1000))}
	for name, c := range map[string]struct {
		sections    string
		provoke     func(culprit, other *Session)
		why, doctor string
	}{
		"replaced":           {queue("lastValueKey", "type"), repeat(keyed), `4 replaced \(lastValueKey type\)`, "no router lists"},
		"waited too long":    {queue("maxTtl", 30), repeat(Text("m")), `received them; (?s:.*) 5 expired \(maxTtl 30 ms\)`, "consume sooner"},
		"expired on arrival": {QueueSection("x"), repeat(stale), "^x: .* 5 had already expired on arrival", "sender's clock"},
		"ackTimeout": {queue("ackTimeout", 30), func(culprit, other *Session) {
			publishTen(other)
			for range 3 {
				culprit.Receiver("x").Fetch("0")
				time.Sleep(3 * time.Second)
			}
		}, "^x: Consumer culprit .* ackTimeout of 30 ms", "raise the ackTimeout"},
		"unsubscribes": {topic, func(culprit, other *Session) {
			for range 3 {
				culprit.Receiver("x", DurableSubscriber("sub")).Detach()
				publishTen(other)
			}
		}, "^x: The durable subscription sub of client culprit was deleted 3 times .* missed 20 messages", "info .* deleted 3 times"},
		"changed selector": {topic, func(culprit, other *Session) {
			culprit.Receiver("x", DurableSubscriber("sub")).Suspend()
			publishTen(other)
			culprit.Receiver("x", DurableSubscriber("sub"), WithSelector("a = 1"))
		}, "sub of client culprit was deleted with 10 messages", "info .* another selector"},
		"changed selector after another loss": {Section("topic", Attributes{"name": "x", "expiryAddress": "tiny"}) +
			Section("queue", Attributes{"name": "tiny", "maxSize": 4000}), func(culprit, other *Session) {
			l, large := culprit.Receiver("x", DurableSubscriber("sub")), expiredMessage()
			large.Body = LargeBody(12000)
			other.Sender(Named, "x").Put(large, Text("m"))
			time.Sleep(time.Second)
			l.Suspend()
			culprit.Receiver("x", DurableSubscriber("sub"), WithSelector("a = 1"))
		}, "was deleted with 1 message", "(?s)warn .* a message is lost.*info .* another selector"},
		"starved": {queue("priorities", 10), func(culprit, other *Session) {
			urgent, s, l := Text("urgent"), culprit.Sender(Named, "x"), other.Receiver("x")
			urgent.Header = &amqp.Header{Priority: amqp.Some[uint8](9)}
			s.Put(Text("normal"), urgent)
			for range 70 {
				s.Put(urgent)
				Accept(l.Fetch("urgent"))
				time.Sleep(time.Second)
			}
		}, "higher priority go first", "info .* higher priority go first"},
		"half a message": {"", func(culprit, other *Session) {
			other.Receiver("x").AcceptAll()
			culprit.Sender(Named, "x").Prepare(Text(LargeBody(3000000))).SendUpTo(2000000)
			time.Sleep(time.Second)
			other.Sender(Named, "x").Send(Text("m"))
			time.Sleep(time.Minute)
		}, "^x: A message of culprit .* halfway", "warn .* halfway"},
		"shared subscription": {topic + Section("subscription", Attributes{"name": "s", "topic": "x"}), func(culprit, other *Session) {
			culprit.Receiver("x::s").AcceptAll()
			other.Receiver("x::s").AcceptAll()
		}, "Different clients share the subscription x::s(?s:.*) receiver .* culprit", "no router lists"},
	} {
		Simulated(t, name, func(t *Simulation) {
			host, access := StartHostAndAccess(t, nil, c.sections)
			c.provoke(DialAs(t, access.Clients, "culprit").Session(), access.Connect(t))
			time.Sleep(5 * time.Second)
			t.ExpectReport(access, "x", c.why, "Not known")
			t.ExpectReport(host, "doctor", c.doctor, "Not known")
		})
	}
}

func TestCopiesFillTheOtherSite(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		p := StartSitePair(t, []string{Section("queue", Attributes{"name": "x", "generateQueueEvents": 1, "maxCount": 10})}, nil)
		p.First.Connect(t).Receiver("x").AcceptAll()
		s := p.First.Connect(t).Sender(Named, "x")
		for range 15 {
			s.Put(Durable("m"))
			time.Sleep(time.Second)
		}
		t.ExpectReport(p.Hub, "x", `^x: .* is full.*generateQueueEvents 1(?s:.*)router A was offered 15 .*\n.*router B was offered 10 `, "have been paused")
		t.ExpectReport(p.Hub, "doctor", "bridge .* is waiting: .*generateQueueEvents 1", "have been paused")
	})
}

func TestLossesAreJudgedByRecentTraffic(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		r := Standalone(t, Section("queue", Attributes{"name": "x", "deadLetterAddress": "dead"}), QueueSection("dead"))
		Start(r)
		sender, consumer := r.Connect(t).Sender(Named, "x"), r.Connect(t).Receiver("x")
		for _, phase := range []struct {
			outcome amqp.Raw
			seconds int
			want    string
		}{
			{amqp.StateAccepted, 100, "no router lists"},
			{amqp.AppendRejected(nil, nil), 400, "^FAIL .* rejected by consumer .* moved to dead"},
			{amqp.StateAccepted, 10, "no router lists"},
		} {
			for range phase.seconds {
				sender.Put(Text("m"))
				consumer.Fetch("m").Settle(phase.outcome)
				time.Sleep(time.Second)
			}
			t.ExpectReport(r, "doctor", phase.want, "(?m)^warn")
		}
		t.ExpectReport(r, "dead", "offered 400 messages: 400 ready", "without an outcome")
	})
}

func TestLossesOfAQuietQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		r := Standalone(t, QueueSection("x"))
		Start(r)
		sender, consumer := r.Connect(t).Sender(Named, "x"), r.Connect(t).Receiver("x")
		for range 7 {
			time.Sleep(20 * time.Minute)
			sender.Put(Text("m"))
			consumer.Fetch("m").Settle(amqp.AppendRejected(nil, nil))
		}
		time.Sleep(14 * time.Minute)
		t.ExpectReport(r, "doctor", "^FAIL .* rejected by consumer", "no router lists")
		time.Sleep(2 * time.Minute)
		t.ExpectReport(r, "doctor", "no router lists", "FAIL")
		t.ExpectReport(r, "x", "^x: 7 of the 7 messages that last left", "not blocked")
		sender.Put(Text("m"))
		Accept(consumer.Fetch("m"))
		t.ExpectReport(r, "x", "not blocked", "left the")
	})
}

func TestSeverityOfASlowConsumer(t *testing.T) {
	t.Parallel()
	holds := func(s *Session) { s.Receiver("x").Fetch("0") }
	polls := func(s *Session) { s.Receiver("x") }
	for name, c := range map[string]struct {
		settings    Attributes
		consume     func(*Session)
		soon, later string
	}{
		"hung":             {Attributes{}, holds, "warning", "warning"},
		"long job":         {Attributes{"ackTimeout": 600000}, holds, "info", "info"},
		"active, long job": {Attributes{"ackTimeout": 600000, "singleActiveConsumer": true}, holds, "info", "info"},
		"standby waits":    {Attributes{"singleActiveConsumer": true}, func(s *Session) { starveStandby(s, s) }, "warning", "warning"},
		"poller":           {Attributes{}, polls, "info", "warning"},
		"senders wait":     {Attributes{"flowStopCount": 2}, polls, "critical", "critical"},
		"batch":            {Attributes{}, func(s *Session) { s.Controller().Declare().Acknowledge(s.Receiver("x").Fetch("0")) }, "info", "warning"},
		"orphaned replies": {Attributes{}, func(s *Session) { s.Receiver("x", WithSelector("id = 1")).Grant(1) }, "info", "info"},
	} {
		Simulated(t, name, func(t *Simulation) {
			c.settings["name"] = "x"
			r := Standalone(t, Section("queue", c.settings))
			Start(r)
			r.Connect(t).Sender(Named, "x").Put(Numbered(3)...)
			c.consume(r.Connect(t))
			for _, want := range []string{c.soon, c.later} {
				time.Sleep(3 * time.Minute)
				if got := r.Query(t, "problem", "severity", "text"); len(got) == 0 || got[0]["severity"] != want {
					t.Errorf("the list is %v, want %s at its top", got, want)
				}
			}
		})
	}
}

func TestAccountCoversTheNetwork(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		a := Interior(t, "A", QueueSection("x"), Forwarding("queue", "out", "nowhere"))
		b := Interior(t, "B", QueueSection("x")).Join(a)
		left, right, third := Edge(t, "L").Join(a), Edge(t, "R").Join(b), Edge(t, "M").Join(a)
		Start(a, b, left, right, third)
		consumer := right.Connect(t).Receiver("plain")
		consumer.AcceptAll()
		time.Sleep(time.Minute)
		publishTen(a.Connect(t))
		publishTen(b.Connect(t))
		t.ExpectReport(a, "x", `offered 20 messages: 20 ready\.`, "Not known")
		s := left.Connect(t).Sender(Named, "plain")
		s.Send(Text("m"), Presettled)
		s.Put(Numbered(10)...)
		third.Connect(t).Sender(Anonymous, "plain").Put(Numbered(5)...)
		consumer.Detach()
		time.Sleep(time.Minute)
		t.ExpectReport(a, "plain", `offered 16 messages: 15 delivered, 1 sent presettled\.`, "Not known")
		s.Detach()
		a.Connect(t).Sender(Anonymous, "typo").Send(Text("m")).Outcome()
		t.ExpectReport(a, "typo", "^typo: Messages of .* are not delivered", "No sender")
		t.ExpectReport(a, "doctor", "warn +Address out: .* no queue or topic nowhere", "FAIL")
	})
}

func TestWhyNamesAConnectorBeforeForget(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		KillAndWait(host)
		time.Sleep(5 * time.Minute)
		t.ExpectReport(access, "q", `^q: .*router X has no connection .*\(connector .*\nNext: qdstat.* --failures`, "Next: qdmanage")
	})
}

func TestTenantSeesNoForeignClientOfItsQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		r := Standalone(t, QueueSection("acme/a"), QueueSection("acme/b"))
		tenants := r.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme"})
		Start(r)
		for address, c := range map[string]*Conn{"acme/a": DialAs(t, r.Clients, "stranger"), "b": DialAs(t, tenants, "insider")} {
			s := c.Session()
			s.Controller().Declare().Post(s.Sender(Named, address), Text("m"))
		}
		time.Sleep(2 * time.Minute)
		tenant := TenantsAgent(t, Dial(t, tenants).Session())
		for entity, attribute := range map[string]string{"queue": "problems", "problem": "text"} {
			all, own := fmt.Sprint(r.Query(t, entity, attribute)), fmt.Sprint(tenant.Rows(entity, attribute))
			if !strings.Contains(all, "stranger") || strings.Contains(own, "stranger") || !strings.Contains(own, "insider") {
				t.Errorf("%s: the operator sees %s, and the tenant %s", entity, all, own)
			}
		}
		if got := fmt.Sprint(tenant.ChangeQueue("acme/a", "maxCount", 10)); strings.Contains(got, "stranger") {
			t.Errorf("an update shows the tenant %s", got)
		}
	})
}

func TestTenantSeesNoForeignPeerThatBlocksIt(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		r := Standalone(t)
		tenants := r.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme"})
		Start(r)
		DialAs(t, r.Clients, "stranger").Session().Receiver("acme/a")
		DialAs(t, tenants, "insider").Session().Receiver("b")
		for _, address := range []string{"a", "b"} {
			Dial(t, tenants).Session().Sender(Named, address).Send(Text("m"))
		}
		time.Sleep(2 * time.Minute)
		tenant := TenantsAgent(t, Dial(t, tenants).Session())
		for entity, attribute := range map[string]string{"router.address": "blockedReason", "router.link": "blockedReason", "problem": "text"} {
			all, own := fmt.Sprint(r.Query(t, entity, attribute)), fmt.Sprint(tenant.Rows(entity, attribute))
			if !strings.Contains(all, "stranger") || strings.Contains(own, "stranger") || !strings.Contains(own, "insider") {
				t.Errorf("%s: the operator sees %s, and the tenant %s", entity, all, own)
			}
		}
		if got := fmt.Sprint(tenant.Rows("router.address", "blockedReason")); !strings.Contains(got, "outside your address space") {
			t.Errorf("the tenant sees %s, want the reason without the consumer", got)
		}
	})
}

// A blocked link route is one problem, whether a tenant's or an ordinary sender reports it. Only the
// tenant's view of it omits the broker.
func TestOnlyOperatorsSeeTheBrokerThatBlocksALinkRoute(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		address          string
		tenant, ordinary bool // which senders attach
	}{
		"tenant":           {"lr", true, false},
		"ordinary":         {"lr", false, true},
		"both":             {"lr", true, true},
		"tenant's address": {"acme/lr", false, true},
	} {
		Simulated(t, name, func(t *Simulation) {
			b := t.ExternalBroker(standin.Options{Name: "X", Container: "stranger", Product: standin.RabbitMQ, Defaults: standin.Settings{Blocks: true}})
			route := func(prefix string) string {
				return Section("linkRoute", Attributes{"prefix": prefix, "direction": "in", "connection": b.Name})
			}
			r := Standalone(t, BrokerConnector(b.Name, b.Port, nil), route("lr"), route("acme/lr"))
			tenants := r.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme"})
			Start(r)
			time.Sleep(10 * time.Second)
			if c.tenant {
				Dial(t, tenants).Session().Sender(Named, c.address)
			}
			if c.ordinary {
				Dial(t, r.Clients).Session().Sender(Named, c.address)
			}
			time.Sleep(2 * time.Minute)
			all := r.Query(t, "problem", "owner", "text")
			if text := fmt.Sprint(all); len(all) != 1 || all[0]["owner"] != c.address || !strings.Contains(text, "stranger") {
				t.Errorf("the operator sees %s, want one problem of %s that names the broker", text, c.address)
			}
			own := fmt.Sprint(TenantsAgent(t, Dial(t, tenants).Session()).Rows("problem", "text"))
			if strings.Contains(own, "stranger") || (c.address == "acme/lr" && !strings.Contains(own, "outside your address space")) {
				t.Errorf("the tenant sees %s, want its problems without the broker", own)
			}
		})
	}
}

func TestLongDelayIsShown(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		r := Standalone(t, QueueSection("x"))
		Start(r)
		r.Connect(t).Sender(Named, "x").Put(Delayed("m", 1_800_000_000))
		t.ExpectReport(r, "doctor", "info .* none is due for 20d", "FAIL")
		t.ExpectReport(r, "x", "none is due for 20d", "not blocked")
	})
}
