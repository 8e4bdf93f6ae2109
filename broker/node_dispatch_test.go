package broker_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/testkit/testsize"
)

// A crowd is a peer with one sender, on handle 0, and many receivers.
type crowd struct {
	*peer
	received  map[uint32]uint32 // by handle, the delivery-counts of the attached receivers
	unsettled []*amqp.Transfer  // with the crowd's handles
	ownHandle map[uint32]uint32 // by the broker's
	handles   uint32
	sent      uint32
	allowed   uint32 // the sender's delivery-count at which its credit ends
	outcomes  uint32
}

func newCrowd(t testing.TB, addr, target string) *crowd {
	t.Helper()
	c := &crowd{peer: open(t, addr), received: map[uint32]uint32{}, ownHandle: map[uint32]uint32{}}
	c.sender(0, target)
	c.allowed = c.limit
	return c
}

// grant returns a flow that sets a receiver's credit, and leaves the session's window wide open.
func (c *crowd) grant(handle, n uint32) *amqp.Flow {
	f := credit(handle, c.received[handle], n)
	f.IncomingWindow = 1 << 30
	return f
}

// join attaches a receiver and grants it credit.
func (c *crowd) join(source *amqp.Source, n uint32) uint32 {
	c.t.Helper()
	c.handles++
	c.received[c.handles] = 0
	c.send(&amqp.Attach{Name: fmt.Sprint(c.handles), Handle: c.handles, Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{}}, c.grant(c.handles, n))
	c.readUntil(func(f amqp.Performative) bool { _, ok := f.(*amqp.Attach); return ok })
	return c.handles
}

func (c *crowd) leave(handle uint32) {
	c.t.Helper()
	c.send(&amqp.Detach{Handle: handle, Closed: true})
	c.readUntil(func(f amqp.Performative) bool { _, ok := f.(*amqp.Detach); return ok })
	delete(c.received, handle)
	c.unsettled = slices.DeleteFunc(c.unsettled, func(t *amqp.Transfer) bool { return t.Handle == handle })
}

// readUntil reads frames until done is true for one.
func (c *crowd) readUntil(done func(amqp.Performative) bool) {
	c.t.Helper()
	c.nc.SetReadDeadline(time.Now().Add(2 * time.Minute))
	for {
		f, _, err := c.next()
		switch f := f.(type) {
		case nil, *amqp.Close, *amqp.End:
			c.t.Fatalf("%+v, %v", f, err)
		case *amqp.Detach:
			if f.Error != nil {
				c.t.Fatal(f.Error)
			}
		case *amqp.Attach:
			c.ownHandle[f.Handle] = c.handles
		case *amqp.Transfer:
			f.Handle = c.ownHandle[f.Handle]
			c.received[f.Handle]++
			c.unsettled = append(c.unsettled, f)
		case *amqp.Disposition:
			if f.Role == amqp.RoleReceiver {
				c.outcomes += max(f.Last.V, f.First) - f.First + 1
			}
		case *amqp.Flow:
			if f.Handle == amqp.Some[uint32](0) {
				c.allowed = c.limit
			} else if f.Handle.Set && f.Drain {
				c.received[c.ownHandle[f.Handle.V]] = f.DeliveryCount.V
			}
		}
		if done(f) {
			return
		}
	}
}

// sync waits until the broker has handled the frames that were sent. It uses an anonymous sender, which has no effect on a queue.
func (c *crowd) sync() {
	c.t.Helper()
	c.handles++
	c.send(&amqp.Attach{Name: fmt.Sprint(c.handles), Handle: c.handles, Source: &amqp.Source{}, Target: &amqp.Target{}, InitialDeliveryCount: amqp.Some[uint32](0)})
	c.leave(c.handles)
}

// post sends messages as credit allows, and waits for their outcomes.
func (c *crowd) post(count int, payload func(i int) []byte) {
	c.t.Helper()
	for i := range count {
		if c.sent >= c.allowed || c.sent-c.outcomes >= 200 {
			c.readUntil(func(amqp.Performative) bool { return c.sent < c.allowed && c.sent-c.outcomes < 100 })
		}
		c.transfer(&amqp.Transfer{DeliveryID: amqp.Some(c.sent), DeliveryTag: []byte{1}}, payload(i))
		c.sent++
	}
	c.readUntil(func(amqp.Performative) bool { return c.outcomes == c.sent })
}

// take waits for the oldest unsettled delivery, accepts it, and returns the handle of its link.
func (c *crowd) take() uint32 {
	c.t.Helper()
	if len(c.unsettled) == 0 {
		c.readUntil(func(amqp.Performative) bool { return len(c.unsettled) > 0 })
	}
	t := c.unsettled[0]
	c.unsettled = c.unsettled[1:]
	c.settle(t, amqp.StateAccepted)
	return t.Handle
}

// keyed returns a message with the property k and the correlation id "cK". With a group above 0, it has a group-id.
func keyed(key, group int, durable bool) []byte {
	p := &amqp.Properties{CorrelationID: fmt.Sprint("c", key)}
	if group > 0 {
		p.GroupID = amqp.Some(fmt.Sprint("g", group))
	}
	return (&amqp.Message{Header: &amqp.Header{Durable: durable}, Properties: p, ApplicationProperties: amqp.Map{{Key: "k", Value: int64(key)}}, Body: "m"}).Append(nil)
}

func TestIdleConsumersAreNotAsked(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	const consumers, messages = 1000, 20
	for _, tt := range []struct {
		name     string
		single   bool
		selector func(i int) string
		grouped  bool
		stride   int // between the consumers of consecutive messages
	}{
		{name: "plain", stride: 1},
		{name: "one selector", selector: func(int) string { return "k >= 0" }, stride: 1},
		{name: "equalities", selector: func(i int) string { return fmt.Sprintf("JMSCorrelationID = 'c%d'", i) }, stride: 7},
		{name: "ranges", selector: func(i int) string { return fmt.Sprintf("k BETWEEN %d AND %[1]d", i) }, stride: 7},
		{name: "groups", grouped: true, stride: 7},
		{name: "standby", single: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", SingleActiveConsumer: tt.single})
			c := newCrowd(t, addr, "q")
			for i := range consumers {
				source := from("q")
				if tt.selector != nil {
					source = selectorSource("q", tt.selector(i))
				}
				c.join(source, 100)
			}
			for i := 0; tt.grouped && i < consumers; i++ {
				c.post(1, func(int) []byte { return keyed(i, 1+i, false) })
				c.take()
			}
			tests := b.CountTests("q")
			for i := range messages {
				key, group := i*tt.stride, 0
				if tt.grouped {
					group = 1 + key
				}
				c.post(1, func(int) []byte { return keyed(key, group, false) })
				if got := c.take(); got != uint32(1+key) {
					t.Fatalf("message %d has gone to link %d, want %d", i, got, 1+key)
				}
				c.sync()
				until(t, "the broker to be at rest", b.AtRest)
				if n := b.WaitingConsumers("q"); n > 2 {
					t.Fatalf("the next dispatch asks %d consumers", n)
				}
			}
			if n := tests.Load(); n > messages {
				t.Errorf("consumers have applied their selectors %d times to %d messages", n, messages)
			}
		})
	}
}

func TestConsumersWithAndWithoutSelectorsTakeTurns(t *testing.T) {
	_, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	c := newCrowd(t, addr, "q")
	for _, text := range []string{"", "k = 1", "k = 2", "", "k > 0", "k = 1"} {
		c.join(selectorSource("q", text), 100)
	}
	for _, burst := range []int{1, 1, 3, 5, 10} {
		c.post(burst, func(int) []byte { return keyed(1, 0, false) })
	}
	for i := range 20 {
		if got, want := c.take(), []uint32{1, 2, 4, 5, 6}[i%5]; got != want {
			t.Fatalf("message %d has gone to link %d, want %d", i, got, want)
		}
	}
}

// QUEUE 3.8
func TestManyConsumersShareTheGroupsOfABacklog(t *testing.T) {
	const consumers = 20
	_, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	c := newCrowd(t, addr, "q")
	c.post(40*consumers, func(i int) []byte { return keyed(i, 1+i%consumers, false) })
	var flows []amqp.Performative
	for range consumers {
		flows = append(flows, c.grant(c.join(from("q"), 0), 1000))
	}
	c.send(flows...)
	c.readUntil(func(amqp.Performative) bool { return len(c.unsettled) == 40*consumers })
	for handle, n := range c.received {
		if n != 40 {
			t.Errorf("link %d has got %d messages, want the 40 of one group", handle, n)
		}
	}
}

// Whatever consumers do, none stays asleep while there is a message for it.
func TestNoConsumerOversleeps(t *testing.T) {
	testsize.Long(t)
	for seed := range uint64(scale(6, 200)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, o := rand.New(rand.NewPCG(seed, 0)), broker.Options{}
			d := queue.Definition{Name: "q", Durable: seed%3 > 0, Priorities: 1 + r.IntN(3), Backoff: queue.Backoff{Delay: r.Uint32N(3)}}
			switch seed % 3 {
			case 1:
				o.Dir, o.Memory = t.TempDir(), 1
			case 2: // with offers, as in a cluster
				s, err := store.Open(t.TempDir(), store.Options{})
				mustSucceed(t, err)
				o.Store = s
			}
			b, addr := start(t, o, d)
			c := newCrowd(t, addr, "q")
			for step := range 600 {
				if r.IntN(100) == 0 {
					d.SingleActiveConsumer = r.IntN(3) == 0
					mustSucceed(t, b.UpdateFor("", d))
				}
				c.actAtRandom(r, d.Durable)
				if r.IntN(3) == 0 {
					continue
				}
				c.sync()
				until(t, "the queue to be at rest", func() bool {
					link, atRest := b.Starved("q")
					if link != "" {
						t.Fatalf("step %d: link %s sleeps, and there is a message for it", step, link)
					}
					return atRest
				})
			}
		})
	}
}

func (c *crowd) actAtRandom(r *rand.Rand, durable bool) {
	handles := slices.Sorted(maps.Keys(c.received))
	switch n := r.IntN(100); {
	case len(handles) == 0 || (n < 10 && len(handles) < 12):
		source := selectorSource("q", []string{"", "", "", "k = 0", "k = 1", "k = 1", "k IN (1, 2)", "k > 1", "JMSRedelivered"}[r.IntN(9)])
		if r.IntN(10) == 0 {
			source.DistributionMode = "copy"
		}
		c.join(source, r.Uint32N(20))
	case n < 14:
		c.leave(handles[r.IntN(len(handles))])
	case n < 30:
		f := c.grant(handles[r.IntN(len(handles))], []uint32{0, 1, 3, 100, 100}[r.IntN(5)])
		f.Drain = r.IntN(8) == 0
		c.send(f)
	case n < 50:
		c.post(1+r.IntN(3), func(int) []byte { return keyed(r.IntN(4), r.IntN(8)-2, durable) })
	case len(c.unsettled) > 0:
		i := r.IntN(len(c.unsettled))
		outcomes := []amqp.Raw{amqp.StateReleased, modifiedFailed, amqp.AppendModified(nil, false, true, nil), amqp.StateAccepted}
		c.settle(c.unsettled[i], outcomes[min(r.IntN(12), 3)])
		c.unsettled = slices.Delete(c.unsettled, i, i+1)
	}
}

func TestPublishTestsOnlyTheSubscriptionsThatMayMatch(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "t", MaxCount: 5, Topic: queue.Topic{Enabled: true}})
	c := newCrowd(t, addr, "t")
	for i := range 2000 {
		c.join(selectorSource("t", fmt.Sprintf("JMSPriority = 4 AND k = %d", i)), 1)
	}
	until(t, "the broker to be at rest", b.AtRest)
	holdTurns(t, b) // a message for which all were tested would need one
	for _, key := range []int{1999, 0, 700} {
		c.post(1, func(int) []byte { return keyed(key, 0, false) })
		if got := c.take(); got != uint32(1+key) {
			t.Errorf("the message for subscription %d has gone to %d", 1+key, got)
		}
	}
}

func TestConsumersWithOneSelectorSkipAMessageOnce(t *testing.T) {
	const consumers, messages = 50, 2000
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	c := newCrowd(t, addr, "q")
	for range consumers {
		c.join(selectorSource("q", "k > 0"), 100)
	}
	tests := b.CountTests("q")
	c.post(messages, func(i int) []byte { return keyed(i%20/19, 0, false) })
	for range messages / 20 {
		c.take()
	}
	if n := tests.Load(); n > 2*messages {
		t.Errorf("consumers have applied their selector %d times to %d messages", n, messages)
	}
}

func TestConsumerRestsOnceItsRefusedMessageIsGone(t *testing.T) {
	const consumers = 20
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	c := newCrowd(t, addr, "q")
	for range consumers {
		c.join(from("q"), 100)
	}
	c.post(1, func(int) []byte { return keyed(0, 0, false) })
	for range consumers - 1 {
		if len(c.unsettled) == 0 {
			c.readUntil(func(amqp.Performative) bool { return len(c.unsettled) > 0 })
		}
		c.settle(c.unsettled[0], amqp.AppendModified(nil, false, true, nil))
		c.unsettled = nil
	}
	c.take()
	c.post(1, func(int) []byte { return keyed(0, 0, false) })
	c.take()
	c.sync()
	until(t, "the broker to be at rest", b.AtRest)
	if n := b.WaitingConsumers("q"); n > 2 {
		t.Errorf("the next dispatch asks %d consumers", n)
	}
}
