package broker_test

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/testkit/testsize"
)

var modifiedFailed = amqp.Raw(amqp.AppendModified(nil, true, false, nil))

// enqueueAll sends the payloads to a queue on a connection of their own, and waits for each outcome.
func enqueueAll(t *testing.T, addr, name string, payloads ...[]byte) {
	t.Helper()
	p := open(t, addr)
	p.sender(0, name)
	for i, payload := range payloads {
		if d := p.put(0, uint32(i), nil, payload); string(d.State) != string(amqp.StateAccepted) {
			t.Fatalf("message %d has the outcome %x", i, d.State)
		}
	}
	p.nc.Close()
}

// roundTrip returns when the broker has handled all earlier frames.
func (p *peer) roundTrip() {
	p.t.Helper()
	p.send(&amqp.Flow{IncomingWindow: 1000, OutgoingWindow: 1000, Echo: true})
	p.flow(func(f *amqp.Flow) bool { return !f.Handle.Set })
}

// nextMessages reads n messages, and describes each as "body/delivery count".
func (p *peer) nextMessages(n int) (got []string) {
	p.t.Helper()
	for len(got) < n {
		f, payload, err := p.next()
		if err != nil {
			p.t.Fatalf("%v after %v", err, got)
		}
		if _, ok := f.(*amqp.Transfer); ok {
			body, count := text(p.t, payload)
			got = append(got, fmt.Sprintf("%v/%d", body, count))
		}
	}
	return got
}

func expectMessages(t *testing.T, addr, name string, wanted ...string) {
	t.Helper()
	p := open(t, addr)
	p.receiver(0, from(name))
	p.send(credit(0, 0, uint32(len(wanted))))
	if got := p.nextMessages(len(wanted)); !slices.Equal(got, wanted) {
		t.Errorf("received %v, want %v", got, wanted)
	}
}

func TestOrderlyCloseIsNotAFailedDelivery(t *testing.T) {
	failure := &amqp.Error{Condition: amqp.ErrCondInternalError}
	for name, tt := range map[string]struct {
		frame amqp.Performative // nil drops the connection
		want  string
	}{
		"detach":            {&amqp.Detach{Closed: true}, "m/0"},
		"end":               {&amqp.End{}, "m/0"},
		"close":             {&amqp.Close{}, "m/0"},
		"detach with error": {&amqp.Detach{Closed: true, Error: failure}, "m/1"},
		"end with error":    {&amqp.End{Error: failure}, "m/1"},
		"close with error":  {&amqp.Close{Error: failure}, "m/1"},
		"lost connection":   {nil, "m/1"},
		"modified":          {&amqp.Disposition{Role: amqp.RoleReceiver, Settled: true, State: amqp.AppendModified(nil, false, false, nil)}, "m/0"},
	} {
		t.Run(name, func(t *testing.T) {
			_, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
			enqueueAll(t, addr, "q", message("m"))
			p := open(t, addr)
			p.receiver(0, &amqp.Source{Address: amqp.Some("q"), DefaultOutcome: modifiedFailed})
			p.send(credit(0, 0, 1))
			want[*amqp.Transfer](p)
			if tt.frame == nil {
				p.nc.Close()
			} else {
				p.send(tt.frame)
			}
			expectMessages(t, addr, "q", tt.want)
		})
	}
}

func TestRollbackCountsDespiteOrderlyClose(t *testing.T) {
	for _, settled := range []bool{false, true} {
		for _, explicit := range []bool{false, true} {
			_, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
			enqueueAll(t, addr, "q", message("seen"), message("prefetched"))
			p := takeAll(t, addr, 2)
			p.coordinator(1)
			txn := p.declare(1, 0)
			p.send(&amqp.Disposition{Role: amqp.RoleReceiver, Settled: settled, State: txnState(txn, amqp.StateAccepted)})
			if explicit {
				p.put(1, 1, nil, discharge(txn, true))
			}
			p.send(&amqp.Close{})
			want[*amqp.Close](p)
			expectMessages(t, addr, "q", "seen/1", "prefetched/0")
		}
	}
}

// receiveOneOfTwoOffered attaches a consumer with credit for two messages and a session window for only one.
func receiveOneOfTwoOffered(t *testing.T, f *testCluster) (p *peer, addr string) {
	t.Helper()
	for _, body := range []string{"sent", "offered"} {
		f.put(&amqp.Message{Body: body})
	}
	addr = f.front.Addr().String()
	p = open(t, addr)
	p.receiver(0, from("q"))
	flow := credit(0, 0, 2)
	flow.IncomingWindow = 1
	p.send(flow)
	want[*amqp.Transfer](p)
	return p, addr
}

// A message that was offered to a consumer whose credit was then revoked does not count at the next leader of a planned change.
func TestOffersAreRetractedForAPausedConsumer(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		leader := f.awaitHealthy()
		p, addr := receiveOneOfTwoOffered(t, f)
		pause := credit(0, 1, 0)
		pause.IncomingWindow, pause.Echo = 0, true
		p.send(pause)
		want[*amqp.Flow](p)
		if err := f.leader().RetractOffers(); err != nil {
			t.Fatal(err)
		}
		f.stop(leader)
		f.depth()
		expectMessages(t, addr, "q", "sent/1", "offered/0")
	})
}

// Neither a message that was released at a close nor one that was offered and never sent counts at a new leader.
func TestOffersAreRetractedAtOrderlyClose(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		leader := f.awaitHealthy()
		p, addr := receiveOneOfTwoOffered(t, f)
		p.send(&amqp.Detach{Closed: true})
		want[*amqp.Detach](p)
		until(t, "both messages to be released", func() bool { q, _ := f.leader().Queue("q"); return q.Releases == 2 })
		f.stop(leader)
		f.depth()
		expectMessages(t, addr, "q", "sent/0", "offered/0")
	})
}

func TestReturnedMessageKeepsItsPlaceWhileTheDiskIsBusy(t *testing.T) {
	settleWith := func(state amqp.Raw) func(*peer) {
		return func(p *peer) {
			p.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: 1, Settled: true, State: state})
		}
	}
	for name, tt := range map[string]struct {
		giveBack func(*peer)
		first    string
		waits    bool // for the disk
	}{
		"released": {settleWith(amqp.StateReleased), "m1/0", false},
		"modified": {settleWith(modifiedFailed), "m1/1", true},
		"rolled back": {func(p *peer) {
			p.coordinator(1)
			txn := p.declare(1, 0)
			settleWith(txnState(txn, amqp.StateAccepted))(p)
			p.put(1, 1, nil, discharge(txn, true))
		}, "m1/1", true},
	} {
		t.Run(name, func(t *testing.T) {
			var busy atomic.Bool
			done := make(chan struct{})
			resume := sync.OnceFunc(func() { close(done) })
			defer resume()
			_, addr := start(t, broker.Options{Dir: t.TempDir(), Fault: func(store.Step) error {
				if busy.Load() {
					<-done
				}
				return nil
			}}, queue.Definition{Name: "q", Durable: true})
			enqueueAll(t, addr, "q", durableMessage("m0"), durableMessage("m1"), durableMessage("m2"))
			first := takeAll(t, addr, 2)
			busy.Store(true)
			first.send(&amqp.Disposition{Role: amqp.RoleReceiver, Settled: true, State: amqp.StateAccepted})
			tt.giveBack(first)
			first.roundTrip()
			second := open(t, addr)
			second.receiver(0, from("q"))
			second.send(credit(0, 0, 2))
			if tt.waits {
				second.roundTrip()
				resume()
			}
			if got, wanted := second.nextMessages(2), []string{tt.first, "m2/0"}; !slices.Equal(got, wanted) {
				t.Errorf("received %v, want %v", got, wanted)
			}
		})
	}
}

func TestReleasedMessageKeepsItsPlaceOnACluster(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	f := newTestCluster(t, 3)
	f.queues[0].Priorities = 10
	f.start()
	f.awaitHealthy()
	f.put(&amqp.Message{Body: "normal"})
	f.put(&amqp.Message{Header: &amqp.Header{Priority: amqp.Some[uint8](9)}, Body: "urgent"})
	p := takeAll(t, f.front.Addr().String(), 1)
	p.send(&amqp.Disposition{Role: amqp.RoleReceiver, Settled: true, State: amqp.StateReleased}, credit(0, 1, 2))
	if got := p.nextMessages(2); !slices.Equal(got, []string{"urgent/0", "normal/0"}) {
		t.Errorf("received %v", got)
	}
}
