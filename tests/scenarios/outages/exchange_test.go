package outages

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover RT X5a.

// fanOut returns the sections of the queue "ok", and of an exchange "x" with that alternate.
func fanOut(hops ...string) []string {
	sections := []string{QueueSection("ok"), Section("exchange", Attributes{"name": "x", "address": "x", "alternateAddress": "ok"})}
	for _, hop := range hops {
		sections = append(sections, Section("binding", Attributes{"name": hop, "exchangeName": "x", "nextHopAddress": hop}))
	}
	return sections
}

func withSubject(body string) *amqp.Message {
	m := Durable(body)
	m.Properties.Subject = amqp.Some("key")
	return m
}

func TestPresettledFanOutPassesAStuckQueue(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"down", "full ring"} {
		for _, hops := range [][]string{{"q", "ok", "live"}, {"live", "ok", "q"}} {
			Simulated(t, fmt.Sprint(fault, " ", hops[0]), func(t *Simulation) {
				hub := Interior(t, "H", fanOut(hops...)...)
				host := Interior(t, "A", StoreSection(t), Section("queue", Attributes{"name": "q", "maxCount": 5, "limitPolicy": "ring"})).Join(hub)
				Start(hub, host)
				time.Sleep(15 * time.Second)
				live, out := hub.Connect(t).Receiver("live"), hub.Connect(t).Sender(Named, "x")
				live.Grant(2000)
				if fault == "down" {
					KillAndWait(host)
				}
				for i := range 1000 {
					if i == 250 {
						time.Sleep(80 * time.Second)
					}
					out.Send(withSubject("a"), Presettled)
					live.Receive(1)
				}
				hub.Agent(t).Await("queue", "ok", Attributes{"msgDepth": 1000})
				if fault == "down" {
					Start(host)
				}
				in := host.Connect(t).Receiver("q")
				for i := 0; fault != "down" && i < 5; i++ {
					Accept(in.Fetch("a"))
				}
				time.Sleep(15 * time.Second)
				out.Send(withSubject("recovered"), Presettled)
				in.Fetch("recovered")
			})
		}
	}
}

func TestExchangeOutcomesInALongOutage(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		hops        []string
		early, late uint64
		stored      string
	}{
		"fan-out":   {[]string{"q", "ok"}, amqp.CodeModified, amqp.CodeReleased, "early"},
		"alternate": {[]string{"q"}, amqp.CodeReleased, amqp.CodeAccepted, "late"},
	} {
		Simulated(t, name, func(t *Simulation) {
			hub := Interior(t, "H", fanOut(c.hops...)...)
			host := Interior(t, "A", StoreSection(t), QueueSection("q")).Join(hub)
			Start(hub, host)
			time.Sleep(15 * time.Second)
			KillAndWait(host)
			early := hub.Connect(t).Sender(Named, "x").Send(withSubject("early"))
			time.Sleep(80 * time.Second)
			early.ExpectOutcome(c.early)
			hub.Connect(t).Sender(Named, "x").Send(withSubject("late")).ExpectOutcome(c.late)
			hub.ExpectQueued("ok", c.stored)
		})
	}
}

func TestSlowQueueGetsEveryPresettledCopy(t *testing.T) {
	t.Parallel()
	for maxCount, hops := range map[int][]string{5: {"q", "ok"}, 500: {"ok", "q"}, 1000: {"q"}} {
		Simulated(t, fmt.Sprint("maxCount ", maxCount), func(t *Simulation) {
			r := Standalone(t, append(fanOut(hops...), Section("queue", Attributes{"name": "q", "maxCount": maxCount}))...)
			Start(r)
			out, in := r.Connect(t).Sender(Named, "x"), r.Connect(t).Receiver("q")
			out.AwaitCredit()
			for range maxCount + 1000 {
				out.Buffer(withSubject("a"), Presettled)
			}
			for range maxCount + 1000 {
				Accept(in.Fetch("a"))
				time.Sleep(500 * time.Millisecond)
			}
		})
	}
}

// TestExchangePassesOnTheOutcomeOfAPlainHop declares one exchange at two routers. The outcome comes from the next hop's consumer, and not from
// the other router's exchange, which has no consumer (RT X5).
func TestExchangePassesOnTheOutcomeOfAPlainHop(t *testing.T) {
	t.Parallel()
	for _, at := range []int{0, 1} {
		Simulated(t, fmt.Sprint("consumer at router ", at), func(t *Simulation) {
			a := Interior(t, "A", fanOut("live")...)
			routers := []*Router{a, Interior(t, "B", fanOut("live")...).Join(a)}
			Start(routers...)
			live := routers[at].Connect(t).Receiver("live")
			time.Sleep(15 * time.Second)
			out := a.Connect(t).Sender(Named, "x")
			taken, lost := out.Send(withSubject("taken")), out.Send(withSubject("lost"))
			Accept(live.Fetch("taken"))
			live.Fetch("lost")
			live.Detach()
			taken.ExpectOutcome(amqp.CodeAccepted)
			lost.ExpectOutcome(amqp.CodeModified)
		})
	}
}

// TestIdleMonitorDoesNotStopAnExchange has a receiver at the exchange's own address that takes or settles nothing. Its copies do not
// hold the sender's credit, and wait for it (RT X5).
func TestIdleMonitorDoesNotStopAnExchange(t *testing.T) {
	t.Parallel()
	const count = 1000
	for _, at := range []int{0, 1} {
		for _, credit := range []int{0, count} {
			Simulated(t, fmt.Sprint("router ", at, ", credit ", credit), func(t *Simulation) {
				a := Interior(t, "A", fanOut("live")...)
				routers := []*Router{a, Interior(t, "B").Join(a)}
				Start(routers...)
				live, monitor := a.Connect(t).Receiver("live"), routers[at].Connect(t).Receiver("x")
				live.AcceptAll()
				monitor.Grant(credit)
				time.Sleep(15 * time.Second)
				out := a.Connect(t).Sender(Named, "x")
				for range count {
					out.Send(withSubject("m")).ExpectOutcome(amqp.CodeAccepted)
					time.Sleep(time.Millisecond)
				}
				live.Receive(count)
				monitor.AcceptAll()
				monitor.Receive(count)
			})
		}
	}
}
