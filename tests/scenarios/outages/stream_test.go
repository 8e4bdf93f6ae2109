package outages

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	"qdrouter/tests/internal/standard"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// These tests cover large messages to plain addresses (RT F59, F66a). The test client fails at an abort unless SurvivesAborts is set.

const streamMark = "x-opt-qd.stream"

func TestInterruptedMessageStopsNoConsumer(t *testing.T) {
	t.Parallel()
	faults := map[string]func(*Delivery){
		"dies":     func(d *Delivery) { d.Link.Conn.Cut() },
		"aborts":   (*Delivery).Abort,
		"detaches": func(d *Delivery) { d.Link.Detach() },
		"stalls":   func(*Delivery) {},
	}
	body := LargeBody(200_000)
	for _, kind := range standard.Kinds {
		Simulated(t, string(kind), func(t *Simulation) {
			d := standard.New(t, kind, func() standard.ExternalBroker {
				return standard.ExternalBroker{Port: t.ExternalBroker(standin.Options{Name: "external"}).Port}
			})
			d.AddSection(Section("address", Attributes{"prefix": "multicast", "distribution": "multicast"}))
			d.Start()
			from, to := d.Routers[0], d.Routers[len(d.Routers)-1]
			for name, fault := range faults {
				for _, address := range []string{"balanced." + name, "multicast." + name} {
					in := to.Connect(t).Receiver(address)
					in.Grant(10)
					time.Sleep(3 * time.Second)
					large := from.Connect(t).Sender(Named, address).Prepare(Text(body))
					large.SendUpTo(160_000)
					time.Sleep(time.Second)
					healthy := from.Connect(t).Sender(Named, address)
					healthy.Send(Text("during"))
					fault(large)
					healthy.Send(Text("after"))
					in.Expect("during", "after")
					in.ExpectOnly()
					if name == "stalls" {
						large.Finish()
						Accept(in.Fetch(body))
						large.ExpectOutcome(amqp.CodeAccepted)
					}
				}
			}
		})
	}
}

func TestWhoGetsAStream(t *testing.T) {
	t.Parallel()
	type result string
	const (
		held     result = "the consumer sees nothing of the message"
		aborted  result = "the consumer gets an abort"
		detached result = "the consumer is detached"
	)
	type library []func(*amqp.Open)
	proton, jms := library{AsProton}, library{AsProton, AsQpidJMS} // both have the same channel-max
	for name, c := range map[string]struct {
		library                   library
		marked, setting, tooLarge bool
		want                      result
	}{
		"Proton":            {library: proton, want: aborted},
		"JMS":               {library: jms, want: held},
		"other":             {want: held},
		"Proton, marked":    {library: proton, marked: true, want: aborted},
		"JMS, marked":       {library: jms, marked: true, want: detached},
		"other, marked":     {marked: true, want: detached},
		"JMS, setting":      {library: jms, setting: true, want: detached},
		"other, setting":    {setting: true, want: aborted},
		"Proton, too large": {library: proton, tooLarge: true, want: aborted},
		"other, too large":  {tooLarge: true, want: detached},
	} {
		Simulated(t, name, func(t *Simulation) {
			near, far := Interior(t, "A"), Interior(t, "B")
			far.Settings = Attributes{"messageMemory": "16M"}
			port := far.Listen(Attributes{"streamMessages": c.setting})
			Start(near, far.Join(near))
			in := DialAs(t, port, "consumer", c.library...).Session().Receiver("x")
			in.Conn.Do(func() { in.SurvivesAborts = c.want == aborted })
			in.Grant(10)
			size := 200_000
			if c.tooLarge {
				size = 3 << 20 // one client may hold an eighth of the memory
			}
			m := Text(LargeBody(size))
			if c.marked {
				m = Annotated(LargeBody(size), streamMark, int32(1))
			}
			out := near.Connect(t).Sender(Named, "x")
			large := out.Prepare(m)
			large.SendUpTo(size - 1000)
			time.Sleep(time.Second)
			if started := Locked(in.Conn, func() bool { return in.Partial != nil }); started == (c.want == held) {
				t.Fatalf("the delivery has started: %t; want that %s", started, c.want)
			}
			next := far.Connect(t).Sender(Named, "x").Send(Text("next"))
			time.Sleep(time.Second)
			large.Abort()
			if c.want != detached {
				in.ExpectOnly("next")
				return
			}
			if why := in.ExpectFailure(amqp.ErrCondDetachForced); !strings.Contains(why.Description, "interrupted") {
				t.Errorf("the detach does not name the cause: %v", why)
			}
			next.ExpectOutcome(amqp.CodeReleased)
		})
	}
}

// Between routers, a later message can be complete before an earlier one. A consumer that pauses must not reorder or lose them either.
func TestHeldMessagesKeepTheirOrder(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		credit int
		pause  time.Duration
	}{"fast consumer": {100, 0}, "slow consumer": {1, 8 * time.Second}} {
		Simulated(t, name, func(t *Simulation) {
			near, far := Interior(t, "A"), Interior(t, "B")
			Start(near, far.Join(near))
			in, out := far.Connect(t).Receiver("x"), near.Connect(t).Sender(Named, "x")
			defer t.Network.Limit(simnet.Between("A", "B"), 400_000)()
			sizes := []int{3 << 20, 200_000, 1 << 20, 300_000, 10}
			in.Grant(c.credit)
			for _, size := range sizes {
				out.Send(Text(LargeBody(size)))
				time.Sleep(2 * time.Second)
			}
			for i, size := range sizes {
				if got := in.Receive(1)[0].Body(); got != LargeBody(size) {
					t.Fatalf("message %d has %d bytes, want %d", i, len(got), size)
				}
				time.Sleep(c.pause)
				in.Replenish(c.credit)
			}
		})
	}
}

// A complete message passes another sender's held message as soon as the consumer has credit (RT F60a, F66a).
// A held message without a sender's number must first be silent for 3 s, or for 20 s if it is a multicast.
// That time starts again when the consumer grants the credit for which the held message has waited.
func TestStalledStreamIsPassedAfterOnePause(t *testing.T) {
	t.Parallel()
	const completeAt = 100 * time.Millisecond
	for name, c := range map[string]struct {
		distribution                         string
		lastPartAt, creditAt, wantUnnumbered time.Duration
	}{
		"stalls at once":        {"balanced", 0, 0, 3 * time.Second},
		"continues briefly":     {"balanced", 200 * time.Millisecond, 0, 3200 * time.Millisecond},
		"continues late":        {"balanced", 2900 * time.Millisecond, 0, 5900 * time.Millisecond},
		"waits for credit":      {"balanced", time.Second, 2 * time.Second, 5 * time.Second},
		"waits long for credit": {"balanced", 0, 10 * time.Second, 13 * time.Second},
		"multicast":             {"multicast", time.Second, 0, 21 * time.Second},
	} {
		for _, numbered := range []bool{true, false} {
			Simulated(t, fmt.Sprint(name, ", numbered ", numbered), func(t *Simulation) {
				address := Section("address", Attributes{"prefix": "x", "distribution": c.distribution})
				near, far := Interior(t, "A", address), Interior(t, "B", address)
				port, want := near.Clients, max(completeAt, c.creditAt)
				if !numbered { // the client plays an edge router that does not number its senders
					port, want = near.Listen(Attributes{"role": "edge"}), c.wantUnnumbered
				}
				Start(near, far.Join(near))
				in, out, other := far.Connect(t).Receiver("x"), Dial(t, port).Session().Sender(Named, "x"), far.Connect(t).Sender(Named, "x")
				in.Grant(1)
				time.Sleep(5 * time.Second)
				out.Send(Text("first"))
				Accept(in.Expect("first")...)

				began := time.Now()
				time.AfterFunc(c.creditAt, func() { in.Grant(10) })
				large := out.Prepare(Text(LargeBody(400_000)))
				large.SendUpTo(160_000)
				time.Sleep(completeAt)
				other.Send(Text("complete"))
				if c.lastPartAt > 0 && c.lastPartAt < want {
					time.Sleep(c.lastPartAt - time.Since(began))
					large.SendUpTo(300_000)
				}
				in.Expect("complete")
				if took := time.Since(began); took < want || took > want+100*time.Millisecond {
					t.Errorf("the complete message has arrived after %v, want %v", took, want)
				}
			})
		}
	}
}

// Two consumers of a multicast lack credit, and their router stops the message. The sender's next message must not pass a third consumer's copy.
// Nor may the sender's later messages be released while they wait.
func TestStoppedMulticastKeepsItsPlace(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		inTransit bool // the slow consumers are at the router before the third consumer's
		pause     time.Duration
	}{
		"same router":         {false, 4 * time.Second},
		"same router, longer": {false, 18 * time.Second},
		"in transit":          {true, 4 * time.Second},
		"in transit, longer":  {true, 18 * time.Second},
		"in transit, minutes": {true, 2 * time.Minute},
	} {
		Simulated(t, name, func(t *Simulation) {
			multicast := Section("address", Attributes{"prefix": "x", "distribution": "multicast"})
			first, transit, last := Interior(t, "A", multicast), Interior(t, "B", multicast), Interior(t, "C", multicast)
			Start(first, transit.Join(first), last.Join(transit))
			at := last
			if c.inTransit {
				at = transit
			}
			healthy, slow := last.Connect(t).Receiver("x"), []*Receiver{at.Connect(t).Receiver("x"), at.Connect(t).Receiver("x")}
			healthy.Grant(10)
			for _, in := range slow {
				in.Grant(1)
			}
			time.Sleep(5 * time.Second)
			out := first.Connect(t).Sender(Named, "x")
			out.Send(Text("first"))
			Accept(healthy.Expect("first")...)
			for _, in := range slow {
				Accept(in.Expect("first")...)
				time.AfterFunc(c.pause, func() { in.Grant(10) })
			}
			bodies := []string{LargeBody(6 << 20), "next", LargeBody(200_000), "last"}
			for _, body := range bodies {
				out.Send(Text(body))
			}
			time.Sleep(c.pause)
			for _, in := range append(slow, healthy) {
				for i, d := range in.Receive(len(bodies)) {
					if d.Body() != bodies[i] {
						t.Errorf("message %d has %d bytes, want %d", i, len(d.Body()), len(bodies[i]))
					}
				}
			}
		})
	}
}

// One consumer of a multicast polls, as Qpid JMS does without a prefetch. Two others lack credit, and so stop the message.
func TestDrainDoesNotWaitForAHeldMessage(t *testing.T) {
	t.Parallel()
	for _, behind := range []int{0, 1} {
		Simulated(t, fmt.Sprint(behind, " behind"), func(t *Simulation) {
			near, far := startPair(t, "multicast", nil)
			consumers := []*Receiver{far.Connect(t).Receiver("x"), far.Connect(t).Receiver("x"), far.Connect(t).Receiver("x")}
			for _, in := range consumers {
				in.Grant(1)
			}
			out := near.Connect(t).Sender(Named, "x")
			out.Send(Text("first"))
			for _, in := range consumers {
				Accept(in.Expect("first")...)
			}
			out.Send(Text(LargeBody(6 << 20)))
			for range behind {
				out.Send(Text("next"))
			}
			time.Sleep(time.Second)

			polling := consumers[0]
			polling.Conn.Do(func() { polling.WriteFlow(1, true) })
			if !polling.Within(time.Second, func() bool { return polling.Credit() == 0 }) {
				t.Errorf("the drain has no answer")
			}
			polling.ExpectOnly()
		})
	}
}

// Two consumers have their copies of a multicast behind a stalled message. That must not stop the multicast for a third consumer.
func TestHeldMessageDoesNotStopTheNextOne(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		near, far := startPair(t, "multicast", nil)
		far.Connect(t).Receiver("x").Grant(10)
		far.Connect(t).Receiver("x").Grant(10)
		near.Connect(t).Sender(Named, "x").Prepare(Text(LargeBody(200_000))).SendUpTo(160_000)
		time.Sleep(time.Second)
		third := far.Connect(t).Receiver("x")
		third.Grant(10)
		near.Connect(t).Sender(Named, "x").Send(Text(LargeBody(6 << 20)))
		if !third.Within(2*time.Second, func() bool { return len(third.Inbox) > 0 }) {
			t.Errorf("the third consumer has not received the multicast")
		}
	})
}

// Only one copy of a presettled multicast holds its sender's credit. The others would be dropped if they piled up behind a stalled message (RT F93).
func TestStalledMulticastCostsNoPresettledMessages(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ count, size int }{"many": {1000, 10}, "large": {120, 100_000}} {
		Simulated(t, name, func(t *Simulation) {
			near, far := startPair(t, "multicast", Attributes{"messageMemory": "64M"})
			consumers := []*Receiver{far.Connect(t).Receiver("x"), far.Connect(t).Receiver("x")}
			for _, in := range consumers {
				in.AcceptAll()
			}
			near.Connect(t).Sender(Named, "x").Prepare(Text(LargeBody(200_000))).SendUpTo(160_000)
			time.Sleep(100 * time.Millisecond)
			out := near.Connect(t).Sender(Named, "x")
			for range c.count {
				out.Send(Text(LargeBody(c.size)), Presettled)
				time.Sleep(2 * time.Millisecond)
			}
			for _, in := range consumers {
				in.Receive(c.count)
			}
		})
	}
}

// startPair starts two connected routers, at which the address x has the given distribution.
func startPair(t *Simulation, distribution string, farSettings Attributes) (near, far *Router) {
	address := Section("address", Attributes{"prefix": "x", "distribution": distribution})
	near, far = Interior(t, "A", address), Interior(t, "B", address)
	far.Settings = farSettings
	Start(near, far.Join(near))
	return near, far
}

// The first router sends its annotations in a frame of their own, whose size depends on the router's id.
func TestStartOfAStreamCrossesRouters(t *testing.T) {
	t.Parallel()
	for _, length := range []int{1, 40, 120} {
		Simulated(t, fmt.Sprint(length), func(t *Simulation) {
			near, far := Interior(t, strings.Repeat("A", length)), Interior(t, "B")
			port := near.Listen(Attributes{"stripAnnotations": "no"})
			Start(near, far.Join(near))
			in := far.Connect(t).Receiver("x")
			in.Grant(10)
			out := Reach(Dial(t, port).Session(), Anonymous, in)
			for range 3 { // the later streams find a link that is attached already
				d := out.Prepare(Annotated("unfinished", streamMark, int32(1)))
				d.SendUpTo(len(d.Payload) - 1)
				in.Await("the start of the stream", func() bool { return in.Partial != nil })
				d.Finish()
				Accept(in.Fetch("unfinished"))
				d.ExpectOutcome(amqp.CodeAccepted)
			}
		})
	}
}

// One consumer has started the first message, and the other's copy of it is held. The second must not start before it there.
func TestUnfinishedCopiesKeepOneOrder(t *testing.T) {
	t.Parallel()
	binding := func(hop string) string {
		return Section("binding", Attributes{"name": hop, "exchangeName": "e", "bindingKey": "#", "nextHopAddress": hop})
	}
	for name, c := range map[string]struct{ sections, streamed, held string }{
		"multicast": {Section("address", Attributes{"prefix": "x", "distribution": "multicast"}), "x", "x"},
		"exchange":  {Section("exchange", Attributes{"name": "e", "address": "x"}) + binding("a") + binding("b"), "a", "b"},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, c.sections)
			Start(r)
			consumers := []*Receiver{DialAs(t, r.Clients, "proton", AsProton).Session().Receiver(c.streamed), r.Connect(t).Receiver(c.held)}
			for _, in := range consumers {
				in.Grant(2)
			}
			first, second := LargeBody(200_000), LargeBody(300_000)
			var unfinished []*Delivery
			for _, m := range []*amqp.Message{Text(first), Annotated(second, streamMark, int32(1))} {
				m.Properties = &amqp.Properties{Subject: amqp.Some("subject")}
				d := r.Connect(t).Sender(Named, "x").Prepare(m)
				d.SendUpTo(160_000)
				unfinished = append(unfinished, d)
				time.Sleep(time.Second)
			}
			for i, body := range []string{first, second} {
				unfinished[i].Finish()
				for _, in := range consumers {
					in.Expect(body)
				}
			}
		})
	}
}
