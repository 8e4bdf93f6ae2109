package problems

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/problem"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// MG 18.4: the list and the link's reason agree on whether a consumer with a backlog is stuck.
// The sender replaces each message that the consumer settles, so a short pause keeps the backlog young.
func TestWhichConsumerWithABacklogIsStuck(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		settle  func(*Delivery)
		pause   time.Duration
		isStuck bool
	}{
		"accepts":                    {func(d *Delivery) { Accept(d) }, 10 * time.Second, false},
		"settles without an outcome": {func(d *Delivery) { d.Settle(nil) }, 10 * time.Second, false},
		"releases":                   {Release, 10 * time.Second, true},
		"releases promptly":          {Release, 2 * time.Second, true},
	} {
		Simulated(t, name, func(t *Simulation) {
			a := Interior(t, "A")
			Start(a)
			consumer, sender := a.Connect(t).Receiver("plain"), a.Connect(t).Sender(Named, "plain")
			for range 10 {
				sender.Send(Text("job"))
			}
			for range 100 * time.Second / c.pause {
				c.settle(consumer.Fetch("job"))
				sender.Send(Text("job"))
				time.Sleep(c.pause)
			}
			all := listed(a)
			if slices.ContainsFunc(all, func(p problem.Listed) bool { return p.Kind == problem.ConsumerStuck }) != c.isStuck {
				t.Errorf("the problems are %v, and consumer-stuck should be among them: %v", all, c.isStuck)
			}
			if c.isStuck {
				t.ExpectReport(a, "plain", "no credit", "only be slow")
			} else {
				t.ExpectReport(a, "plain", "only be slow", "Not known")
			}
		})
	}
}

// MG 18.4: a message that takes 40 s to arrive makes neither its queue nor its consumer stuck.
func TestSlowUploadIsProgress(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"plain", "stored"} {
		Simulated(t, address, func(t *Simulation) {
			a := Interior(t, "A", QueueSection("stored"))
			Start(a)
			time.Sleep(time.Minute)
			consumer, sender := a.Connect(t).Receiver(address), a.Connect(t).Sender(Named, address)
			consumer.Grant(10)
			expectHealth := func() {
				t.ExpectReport(a, "doctor", "checked", "FAIL")
				if all := listed(a); len(all) > 0 {
					t.Errorf("the problems are %v", all)
				}
			}
			d := sender.Prepare(Text(strings.Repeat("x", 4<<20)))
			for i := range 20 {
				time.Sleep(2 * time.Second)
				expectHealth()
				d.SendUpTo(len(d.Payload) * (i + 1) / 20)
			}
			consumer.Receive(1)
			time.Sleep(2 * time.Second)
			expectHealth()
		})
	}
}

// MG 18.4: the parts that the router only buffers are no progress of the consumer.
func TestConsumerWithoutCreditIsStuckBehindAStream(t *testing.T) {
	t.Parallel()
	Simulated(t, "200 bytes every 10 s", func(t *Simulation) {
		a := Interior(t, "A")
		Start(a)
		a.Connect(t).Receiver("plain")
		d := a.Connect(t).Sender(Named, "plain").Prepare(Annotated(strings.Repeat("x", 1<<20), "x-opt-qd.stream", int32(1)))
		for i := range 10 {
			d.SendUpTo(300_000 + 200*i)
			time.Sleep(10 * time.Second)
		}
		t.ExpectReport(a, "doctor", "FAIL .* no credit", "only be slow")
	})
}

// MG 18.4: a backlog may lie wholly in the consumer's prefetch.
func TestConsumerThatReleasesItsPrefetchIsStuck(t *testing.T) {
	t.Parallel()
	Simulated(t, "ten messages", func(t *Simulation) {
		a := Interior(t, "A")
		Start(a)
		consumer, sender := a.Connect(t).Receiver("plain"), a.Connect(t).Sender(Named, "plain")
		consumer.Grant(1000)
		for range 10 {
			sender.Send(Text("job"))
		}
		for range 30 {
			Release(consumer.Receive(1)[0])
			sender.Send(Text("job"))
			time.Sleep(2 * time.Second)
		}
		t.ExpectReport(a, "doctor", "FAIL .* has not settled", "only be slow")
	})
}

// MG 18.4: the sender gives up on each message after 20 s, and settles it.
func TestSettlementsOfTheSenderAreNoProgressOfTheConsumer(t *testing.T) {
	t.Parallel()
	Simulated(t, "a message every 5 s", func(t *Simulation) {
		a := Interior(t, "A")
		Start(a)
		consumer, sender := a.Connect(t).Receiver("plain"), a.Connect(t).Sender(Named, "plain")
		consumer.Grant(1000)
		var sent []*Delivery
		for i := range 20 {
			sent = append(sent, sender.Send(Text("job")))
			if i >= 4 {
				sent[i-4].Settle(nil)
			}
			time.Sleep(5 * time.Second)
		}
		t.ExpectReport(a, "doctor", "FAIL .* has not settled", "only be slow")
	})
}

// MG 18.4: the subscriber accepts each message, and leaves its settlement to the publisher.
func TestSubscriberThatSettlesSecondMakesProgress(t *testing.T) {
	t.Parallel()
	Simulated(t, "a message every 5 s", func(t *Simulation) {
		a := Interior(t, "A", Section("address", Attributes{"prefix": "all", "distribution": "multicast"}))
		Start(a)
		consumer, sender := a.Connect(t).Receiver("all"), a.Connect(t).Sender(Named, "all")
		var sent []*Delivery
		for range 20 {
			sent = append(sent, sender.Send(Text("job")))
		}
		for _, d := range sent[:15] {
			consumer.Fetch("job").Update(amqp.StateAccepted)
			d.ExpectOutcome(amqp.CodeAccepted)
			d.Settle(nil)
			time.Sleep(5 * time.Second)
		}
		t.ExpectReport(a, "all", "only be slow", "Not known")
	})
}

// MG 18.4: a wait ends with its backlog, also if the consumer has released that.
func TestBurstAfterOccasionalReleasesIsNotStuck(t *testing.T) {
	t.Parallel()
	Simulated(t, "two pairs", func(t *Simulation) {
		a := Interior(t, "A")
		Start(a)
		consumer, sender := a.Connect(t).Receiver("plain"), a.Connect(t).Sender(Named, "plain")
		for range 2 {
			sender.Send(Text("job"))
			sender.Send(Text("job"))
			Release(consumer.Fetch("job"))
			Release(consumer.Fetch("job"))
			time.Sleep(20 * time.Second)
		}
		for range 5 {
			sender.Send(Text("job"))
		}
		consumer.Fetch("job")
		time.Sleep(3 * time.Second)
		t.ExpectReport(a, "doctor", "only be slow", "FAIL")
	})
}
