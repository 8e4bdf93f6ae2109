package protocol

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/router"
	"qdrouter/tests/internal/rig"
)

// goroutineTB is the testing.TB of a goroutine other than the test's.
type goroutineTB struct {
	testing.TB
	failed chan string // holds the first failure
}

// Fatalf implements testing.TB. It ends the goroutine.
func (a *goroutineTB) Fatalf(format string, args ...any) {
	select {
	case a.failed <- fmt.Sprintf(format, args...):
	default:
	}
	runtime.Goexit()
}

// RT F58, 2.9: whatever the receivers do, each delivery of a connected sender gets one outcome, credit never exceeds the capacity,
// and nothing leaks.
func TestF58OneOutcomeEach(t *testing.T) {
	for _, d := range []router.Distribution{router.Balanced, router.Closest, router.Multicast} {
		for _, streamed := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, streamed %t", d, streamed), func(t *testing.T) { churn(t, d, streamed) })
		}
	}
}

func churn(t *testing.T, d router.Distribution, streamed bool) {
	const capacity = 20
	address := d.String() + "/churn"
	r := startRouter(t, withDistributions(router.Balanced), withCapacity(capacity), func(c *rawConfig) {
		c.router.Log.(*rawLog).minLevel = router.Warning
	})
	before := r.counts()
	bodySize, batches := 10, rig.Scale(20, 400)
	if streamed {
		bodySize, batches = 150_000, rig.Scale(5, 40)
	}
	payload := (&amqp.Message{Properties: &amqp.Properties{To: amqp.Some(address)}, Body: make([]byte, bodySize), BodyKind: amqp.BodyData}).Append(nil)
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	a := &goroutineTB{t, make(chan string, 1)}
	stop := make(chan struct{})
	var senders, receivers sync.WaitGroup
	for i := range 3 {
		receivers.Go(func() {
			rnd := rand.New(rand.NewPCG(seed, uint64(i)))
			for {
				select {
				case <-stop:
					return
				default:
					receiveSome(r.session(t), a, address, rnd)
				}
			}
		})
	}
	for i := range 3 {
		senders.Go(func() {
			rnd := rand.New(rand.NewPCG(seed, uint64(100+i)))
			p := r.session(t)
			p.T, p.AllowUnsettled = a, true
			var l *rawpeer.Link
			if i == 2 {
				l = p.AnonymousSender()
			} else {
				l = p.Sender(address)
			}
			var f *amqp.Flow
			for range batches {
				var room int
				for room == 0 {
					if f, room = l.LatestFlow(f); room > capacity {
						a.Fatalf("credit %d exceeds the link capacity", room)
					}
				}
				var ids []uint32
				for range 1 + rnd.IntN(room) {
					b, id := l.EncodeParts(rawpeer.Split(payload, 16_000), nil)
					p.Write(b...)
					ids = append(ids, id)
				}
				for id, got := range p.Outcomes(ids...) {
					if got == "none" {
						a.Fatalf("delivery %d was settled without outcome", id)
					}
				}
			}
			p.Barrier()
			p.DiscardFlows()
			if f, ok := p.Peek(); ok {
				a.Fatalf("left over: %s", f)
			}
			p.Close()
		})
	}
	senders.Wait()
	close(stop)
	receivers.Wait()
	select {
	case why := <-a.failed:
		t.Error(why)
	default:
	}
	r.checkHealthy(t, before)
}

// receiveSome attaches a receiver, handles its deliveries in random ways, and leaves in a random way.
func receiveSome(p *rawpeer.Peer, t testing.TB, address string, rnd *rand.Rand) {
	p.T = t
	in := p.Receiver(address, uint32(rnd.IntN(10)))
	states := []amqp.Raw{amqp.StateAccepted, amqp.StateReleased, stateRejected, stateModified}
	var kept []uint32
	for range rnd.IntN(12) {
		f, err := p.Read(time.Now().Add(2 * time.Millisecond))
		if err != nil {
			if !rawpeer.IsTimeout(err) {
				t.Fatalf("receiver: %v", err)
			}
			in.Flow(uint32(1 + rnd.IntN(10))) // nothing arrived, so grant more credit
			continue
		}
		tr, ok := f.Body.(*amqp.Transfer)
		if !ok || !tr.DeliveryID.Set {
			continue
		}
		switch rnd.IntN(4) {
		case 0:
			kept = append(kept, tr.DeliveryID.V)
		case 1: // an outcome without settlement, perhaps forever
			in.Dispose(tr.DeliveryID.V, tr.DeliveryID.V, false, states[rnd.IntN(4)])
			kept = append(kept, tr.DeliveryID.V)
		default:
			in.Dispose(tr.DeliveryID.V, tr.DeliveryID.V, true, states[rnd.IntN(4)])
		}
		if rnd.IntN(5) == 0 {
			in.FlowWith(amqp.Flow{LinkCredit: amqp.Some(uint32(rnd.IntN(10))), Drain: rnd.IntN(2) == 0})
		}
	}
	if len(kept) > 0 && rnd.IntN(2) == 0 {
		in.Dispose(kept[0], kept[len(kept)-1], true, states[rnd.IntN(4)])
	}
	switch rnd.IntN(5) {
	case 0:
		in.Detach(true)
	case 1:
		in.Detach(false)
	case 2:
		p.Send(0, &amqp.End{})
		rawpeer.Take[*amqp.End](p)
	case 3:
		p.Close()
	}
	p.Conn.Close()
}

// RT F56, F66: whatever the senders do, a connected receiver sees only complete or aborted messages. Afterwards its link has no
// unsettled deliveries, and no stale load that would divert deliveries from it.
func TestF56SendersThatLeave(t *testing.T) {
	testsize.Long(t)
	for _, d := range []router.Distribution{router.Balanced, router.Closest, router.Multicast} {
		t.Run(d.String(), func(t *testing.T) {
			address := d.String() + "/churn"
			r := startRouter(t, withDistributions(router.Balanced), withCapacity(20), func(c *rawConfig) {
				c.router.Log.(*rawLog).minLevel = router.Warning
			})
			before := r.counts()
			a := &goroutineTB{t, make(chan string, 1)}
			p := r.session(t)
			p.T = a
			in := p.Receiver(address, 50)
			seed := uint64(time.Now().UnixNano())
			t.Logf("seed %d", seed)
			stop := make(chan struct{})
			var receiver, senders sync.WaitGroup
			receiver.Go(func() { receiveSteadily(p, in, a, stop) })
			for i := range 4 {
				senders.Go(func() {
					rnd := rand.New(rand.NewPCG(seed, uint64(i)))
					for range rig.Scale(20, 300) {
						sendSome(r.session(t), a, address, rnd)
					}
				})
			}
			senders.Wait()
			r.awaitCounts(t, before.plus(1, 1, 1))
			var link router.LinkInfo
			rig.Eventually(t, 10*rawWait, func() bool {
				link = r.link(t, in.Name)
				return link.Undelivered == 0 && link.Unsettled == 0 || len(a.failed) > 0
			}, func() string {
				return fmt.Sprintf("%d undelivered, %d unsettled on the link of the receiver", link.Undelivered, link.Unsettled)
			})
			close(stop)
			receiver.Wait()
			select {
			case why := <-a.failed:
				t.Fatal(why)
			default:
			}
			p.T = t
			r.flush(t, p) // presettled messages may still be in the socket
			p.Pending = nil
			if d == router.Balanced { // F26, as on a fresh link
				f := r.receiverGroup(t, address, 100, 100)
				f.peers, f.links = append(f.peers, p), append(f.links, in)
				in.Flow(100)
				q := r.session(t)
				l := q.Sender(address)
				l.AwaitCredit(20)
				got := make([]int, 3)
				for range 9 {
					id := l.Send(rawpeer.Message("x"), false)
					i := slices.Index(f.counts(t, r, q), 1)
					if i < 0 {
						t.Fatal("no receiver got the message")
					}
					got[i]++
					f.links[i].Settle(f.links[i].Receive(), amqp.StateAccepted)
					q.Outcomes(id)
				}
				if !slices.Equal(got, []int{3, 3, 3}) {
					t.Errorf("shares %v, want 3 each", got)
				}
				f.close()
				q.Pending = nil
				q.Close()
			} else {
				p.Close()
			}
			r.checkHealthy(t, before)
		})
	}
}

// receiveSteadily receives until stop is closed. It accepts each complete message and checks that it is intact.
func receiveSteadily(p *rawpeer.Peer, in *rawpeer.Link, t testing.TB, stop <-chan struct{}) {
	var current *rawpeer.Delivery
	for {
		f, err := p.Read(time.Now().Add(20 * time.Millisecond))
		if err != nil {
			if !rawpeer.IsTimeout(err) {
				t.Fatalf("receiver: %v", err)
			}
			in.Flow(50)
			select {
			case <-stop:
				return
			default:
				continue
			}
		}
		tr, ok := f.Body.(*amqp.Transfer)
		if !ok {
			continue
		}
		if current == nil {
			if !tr.DeliveryID.Set {
				t.Fatalf("a delivery begins with %+v", tr)
			}
			current = &rawpeer.Delivery{Transfer: *tr}
		}
		current.Payload = append(current.Payload, f.Payload...)
		current.WasSettled = current.WasSettled || tr.Settled.V
		if tr.More && !tr.Aborted {
			continue
		}
		if !tr.Aborted {
			if m, err := amqp.DecodeMessage(current.Payload); err != nil || m.BodyKind != amqp.BodyData {
				t.Fatalf("a message of %d bytes: %v", len(current.Payload), err)
			}
			if !current.WasSettled {
				in.Settle(current, amqp.StateAccepted)
			}
		}
		current = nil
		in.Flow(50)
	}
}

// sendSome sends in random ways, and leaves in the middle of sending.
func sendSome(p *rawpeer.Peer, t testing.TB, address string, rnd *rand.Rand) {
	p.T = t
	var l *rawpeer.Link
	if rnd.IntN(2) == 0 {
		l = p.AnonymousSender()
	} else {
		l = p.Sender(address)
	}
	room := l.CreditOf(l.NextFlow())
	whole := true
	for range rnd.IntN(room) {
		payload := (&amqp.Message{Properties: &amqp.Properties{To: amqp.Some(address)},
			Body: make([]byte, []int{10, 20_000, 200_000}[rnd.IntN(3)]), BodyKind: amqp.BodyData}).Append(nil)
		settled := rnd.IntN(2) == 0
		frames, id := l.EncodeParts(rawpeer.Split(payload, 10_000), func(_ int, t *amqp.Transfer) { t.Settled = amqp.Some(settled) })
		n := len(frames)
		if rnd.IntN(4) == 0 {
			n = rnd.IntN(n) // omit the last frame
		}
		p.Write(frames[:n]...)
		if n == len(frames) {
			if rnd.IntN(3) == 0 {
				l.Dispose(id, id, true, nil)
			}
			continue
		}
		if whole = rnd.IntN(3) > 0; !whole {
			break
		}
		if n > 0 {
			p.Write(l.EncodeTransfer(amqp.Transfer{Aborted: true}, nil))
		} else {
			l.Session.NextDelivery-- // none of its frames was sent
			l.Count--
		}
	}
	switch rnd.IntN(5) {
	case 0:
		l.Detach(true)
	case 1:
		l.Detach(false)
	case 2:
		p.Send(0, &amqp.End{})
		rawpeer.Take[*amqp.End](p)
	case 3:
		p.Close()
	}
	p.Conn.Close()
}
