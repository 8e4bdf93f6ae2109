package delivery

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 3.15.
func TestMessageWithinCreditWaitsForBytes(t *testing.T) {
	t.Parallel()
	limited := func(kind, key string, size int) string { return Section(kind, Attributes{key: "q", "maxSize": size}) }
	for name, sections := range map[string][]string{
		"queue":               {limited("queue", "name", 100_000)},
		"below the threshold": {limited("queue", "name", 19_000)},
		"template":            {limited("queueTemplate", "prefix", 100_000)},
		"subscription":        {limited("topic", "name", 100_000)},
		"no memory to park":   {limited("queue", "name", 100_000), Section("broker", Attributes{"maxMemoryPerUser": 15_000})},
	} {
		for _, kind := range SenderKinds {
			Simulated(t, fmt.Sprint(name, "/", kind), func(t *Simulation) {
				r := Standalone(t, sections...)
				Start(r)
				in, out := r.Connect(t).Receiver("q"), r.Connect(t).Sender(kind, "q")
				out.AwaitCredit()
				body := func(i int) string { return fmt.Sprint(i, strings.Repeat("x", 10_000)) }
				var sent []*Delivery
				out.Conn.Batch(func() {
					for i := range 40 {
						sent = append(sent, out.Buffer(Text(body(i))))
					}
				})
				time.Sleep(2 * time.Minute)
				for i := range sent {
					Accept(in.Fetch(body(i)))
				}
				for _, d := range sent {
					d.ExpectOutcome(amqp.CodeAccepted)
				}
				out.Send(Text(strings.Repeat("x", 100_001))).ExpectOutcome(amqp.CodeRejected)
			})
		}
	}
}

// QUEUE 3.16.
func TestDeadLetterWaitsForItsDestination(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ destination, why string }{
		"count":   {Section("queue", Attributes{"name": "dead", "maxCount": 3}), "maxCount"},
		"size":    {Section("queue", Attributes{"name": "dead", "maxSize": 1000}), "maxSize"},
		"topic":   {Section("topic", Attributes{"name": "dead", "maxCount": 3}), "maxCount"},
		"missing": {"", "there is no queue"},
	} {
		for _, attribute := range []string{"deadLetterAddress", "expiryAddress"} {
			Simulated(t, name+"/"+attribute, func(t *Simulation) {
				r := Standalone(t, StoreSection(t), c.destination, Section("queue", Attributes{"name": "q", attribute: "dead", "maxTtl": 5000}))
				Start(r)
				s := r.Connect(t)
				dead := s.Receiver("dead")
				s.Sender(Named, "q").Put(Numbered(20)...)
				if attribute == "deadLetterAddress" {
					for _, d := range s.Receiver("q").Drain(20) {
						d.Settle(StateRejected)
					}
				}
				time.Sleep(time.Minute)
				r.Agent(t).Await("queue", "q", Attributes{"deadLetterWait": Containing(c.why)})
				if c.destination == "" {
					r.AddSection(QueueSection("dead"))
				}
				for _, body := range Numbers(0, 20) {
					Accept(dead.Fetch(body))
				}
				r.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0, "deadLettersWaiting": 0, "undeliverable": 0})
			})
		}
	}
}

func TestWaitingDeadLetterReturnsMarkedAfterARestart(t *testing.T) {
	t.Parallel()
	Simulated(t, "restart", func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("queue", Attributes{"name": "q", "deadLetterAddress": "dead"}))
		Start(r)
		r.Publish("q", "a")
		r.Connect(t).Receiver("q").Fetch("a").Settle(StateRejected)
		r.Agent(t).Await("queue", "q", Attributes{"deadLettersWaiting": 1, "unsettled": 0})
		r.Process.Terminate(t)
		Start(r)
		ExpectDeliveryCount(r.Connect(t).Receiver("q").Fetch("a"), 1)
	})
}

func TestRetryLoopOfFullQueuesKeepsMovingWithinItsLimits(t *testing.T) {
	t.Parallel()
	for limit, c := range map[string]struct {
		depth        string
		value, slack int
	}{"maxCount": {"msgDepth", 5, 1}, "maxSize": {"byteDepth", 20_000, 10_000}} {
		Simulated(t, limit, func(t *Simulation) {
			r := Standalone(t, Section("queue", Attributes{"name": "q", limit: c.value, "deadLetterAddress": "retry"}),
				Section("queue", Attributes{"name": "retry", limit: c.value, "expiryAddress": "q", "defaultTtl": 1000}))
			Start(r)
			s, agent := r.Connect(t), r.Agent(t)
			in, out := s.Receiver("q"), s.Sender(Anonymous, "q")
			for i := range 50 {
				out.Send(Text(strings.Repeat("x", 1000+i%4*1000)))
			}
			for range 200 {
				in.Grant(1)
				in.Receive(1)[0].Settle(StateRejected)
			}
			for _, name := range []string{"q", "retry"} {
				agent.Await("queue", name, Attributes{c.depth: AtMost(c.value + c.slack), "undeliverable": 0})
			}
			for range 50 {
				in.Grant(1)
				Accept(in.Receive(1)...)
			}
		})
	}
}
