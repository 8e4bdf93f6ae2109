package problems

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

func expiredMessage() *amqp.Message {
	m := Text("m")
	m.Properties = &amqp.Properties{AbsoluteExpiryTime: amqp.Some(amqp.Timestamp(1000))}
	return m
}

// Every second message of the address x is discarded, for a minute (MG 18.15).
func TestPartialLossIsCounted(t *testing.T) {
	t.Parallel()
	queue := func(settings Attributes) string {
		settings["name"] = "x"
		return Section("queue", settings)
	}
	expire := func(s *Sender, _ *Receiver) { s.Put(expiredMessage()) }
	settle := func(outcome amqp.Raw) func(*Sender, *Receiver) {
		return func(s *Sender, r *Receiver) {
			s.Put(Text("m"))
			r.Fetch("m").Settle(outcome)
		}
	}
	overflow := func(s *Sender, r *Receiver) {
		s.Put(Text("m"), Text("m"))
		Accept(r.Fetch("m"))
	}
	for name, c := range map[string]struct {
		sections             string
		discard              func(*Sender, *Receiver)
		why, dropped, doctor string
	}{
		"expired":        {QueueSection("x"), expire, "", "12 expired without an expiryAddress", "no router lists"},
		"rejected":       {queue(Attributes{"deadLetterAddress": "none"}), settle(StateRejected), "", "12 rejected without a dead-letter queue", "no router lists"},
		"delivery limit": {queue(Attributes{"deadLetterAddress": "none", "maxDeliveryAttempts": 1}), settle(StateFailed), "", "12 reached maxDeliveryAttempts", "no router lists"},
		"dead-lettered":  {QueueSection("x"), settle(StateRejected), "not blocked", "", "no router lists"},
		"ring":           {queue(Attributes{"maxCount": 1, "limitPolicy": "ring"}), overflow, "", "12 displaced by newer ones", "no router lists"},
		"drop topic": {Section("topic", Attributes{"name": "x", "maxCount": 1, "slowSubscriberPolicy": "drop"}), overflow,
			"", "12 not enqueued", "no router lists"},
		"presettled": {queue(Attributes{"maxSize": 4000}), func(s *Sender, _ *Receiver) { s.Send(Text(LargeBody(6000)), Presettled) },
			"^x: .* no space .* this has happened 12 times", "", "^FAIL .* dropped: .*12 times"},
		"undeliverable": {queue(Attributes{"expiryAddress": "dead"}) + Section("topic", Attributes{"name": "dead"}), expire,
			"", "12 not taken by the dead-letter", "(?m)^warn .* a message is lost"},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, c.sections)
			Start(r)
			consumer, sender := r.Connect(t).Receiver("x"), r.Connect(t).Sender(Named, "x")
			for range 12 {
				time.Sleep(4 * time.Second)
				c.discard(sender, consumer)
				time.Sleep(time.Second)
				settle(amqp.StateAccepted)(sender, consumer)
			}
			if c.dropped == "" {
				t.ExpectReport(r, "x", c.why, "Dropped")
			} else {
				t.ExpectReport(r, "x", c.why+"(?s:.*)Dropped: "+c.dropped, "Not known")
			}
			t.ExpectReport(r, "doctor", c.doctor, "FAIL +Address x")
		})
	}
}

// While 19 of 20 messages expire, each reading of the list has that problem (MG 18.14).
func TestReadingHidesNoProblem(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		r := Standalone(t, QueueSection("x"))
		Start(r)
		consumer, sender := r.Connect(t).Receiver("x"), r.Connect(t).Sender(Named, "x")
		for second := 1; second <= 65; second++ {
			if second%20 == 0 {
				sender.Put(Text("m"))
				Accept(consumer.Fetch("m"))
			} else {
				sender.Put(expiredMessage())
			}
			time.Sleep(time.Second)
			if got := fmt.Sprint(r.Query(t, "problem", "kind")); second >= 5 && !strings.Contains(got, "messages-expired") {
				t.Errorf("after %d s the list is %s, want messages-expired", second, got)
			}
		}
		t.ExpectReport(r, "doctor", "^FAIL .* expired before", "has dropped")
	})
}

func sendAndSettle(s *Sender, r *Receiver, count int, outcome amqp.Raw) {
	for range count {
		s.Put(Text("m"))
		r.Fetch("m").Settle(outcome)
	}
}

// The same messages get the same verdict, whether or not somebody looks in between (MG 18.14).
func TestVerdictIsTheSameWithAndWithoutReaders(t *testing.T) {
	t.Parallel()
	const nextInterval = 16 * time.Second
	for name, c := range map[string]struct {
		first, second amqp.Raw
		counts        [2]int
		pause         time.Duration
		want          string
	}{
		"breaks":                  {amqp.StateAccepted, StateRejected, [2]int{10, 50}, nextInterval, "^FAIL .* 50 of the 50 messages"},
		"repaired":                {StateRejected, amqp.StateAccepted, [2]int{50, 1}, nextInterval, "no router lists"},
		"a few among many fail":   {amqp.StateAccepted, StateRejected, [2]int{200, 5}, 0, "no router lists"},
		"a few among many arrive": {StateRejected, amqp.StateAccepted, [2]int{200, 3}, 0, "^FAIL .* 200 of the 203 messages"},
	} {
		for _, isRead := range []bool{false, true} {
			Simulated(t, fmt.Sprintf("%s, read %v", name, isRead), func(t *Simulation) {
				r := Standalone(t, QueueSection("x"))
				Start(r)
				consumer, sender := r.Connect(t).Receiver("x"), r.Connect(t).Sender(Named, "x")
				sendAndSettle(sender, consumer, c.counts[0], c.first)
				time.Sleep(c.pause + time.Second)
				if isRead {
					r.Query(t, "problem", "kind")
				}
				sendAndSettle(sender, consumer, c.counts[1], c.second)
				time.Sleep(nextInterval)
				t.ExpectReport(r, "doctor", c.want, "has dropped")
			})
		}
	}
}

// A queue has dropped a sixth of its messages, and now has no consumer (MG 18.15).
func TestDropsDoNotDisplaceAMissingConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		r := Standalone(t, Section("queue", Attributes{"name": "x", "deadLetterAddress": "none"}))
		Start(r)
		consumer, sender := r.Connect(t).Receiver("x"), r.Connect(t).Sender(Named, "x")
		for range 6 {
			sendAndSettle(sender, consumer, 1, StateRejected)
			sendAndSettle(sender, consumer, 5, amqp.StateAccepted)
		}
		consumer.Detach()
		sender.Put(Numbered(50)...)
		time.Sleep(2 * time.Minute)
		t.ExpectReport(r, "x", "^x: .*no consumer(?s:.*)Dropped: 6 rejected", "Not known")
	})
}

// The full subscription own may miss messages, but the subscription all refuses the publish and the commit.
func TestARefusedPublishIsNotMissed(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		r := Standalone(t, Section("topic", Attributes{"name": "ev.a", "maxCount": 1, "slowSubscriberPolicy": "drop"}),
			Section("subscription", Attributes{"name": "own", "topic": "ev.a"}),
			Section("topicTemplate", Attributes{"prefix": "ev", "maxSize": 3000}), Section("subscription", Attributes{"name": "all", "topic": "ev.#"}))
		Start(r)
		session := r.Connect(t)
		sender := session.Sender(Named, "ev.a")
		sender.Put(Text("m"))
		sender.Send(Text(LargeBody(6000))).ExpectOutcome(amqp.CodeRejected)
		x := session.Controller().Declare()
		x.Post(sender, Text("a"), Text(LargeBody(2000)), Text(LargeBody(2000)))
		x.ExpectFailedCommit()
		if got := fmt.Sprint(r.Query(t, "queue", "name", "account")); strings.Contains(got, "missed") {
			t.Errorf("the accounts are %s, want no missed message", got)
		}
	})
}

// The consumer takes half of the messages, and the others expire while it has no credit (MG 18.15).
func TestWhyCountsTheDropsOfASlowConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		_, access := StartHostAndAccess(t, nil)
		consumer, sender := access.Connect(t).Receiver("q"), access.Connect(t).Sender(Named, "q")
		m := Text("m")
		m.Header = &amqp.Header{TTL: amqp.Some[uint32](20_000)}
		for range 40 {
			sender.Put(m, m)
			Accept(consumer.Fetch("m"))
			time.Sleep(3 * time.Second)
		}
		t.ExpectReport(access, "q", `^q: Consumer .* no credit(?s:.*)Dropped: \d+ expired`, "Not known")
	})
}
