package protocol

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/router"
	"qdrouter/tests/internal/rig"
)

// A pair is a sender and a receiver of the address q, each on its own connection.
type pair struct {
	r      *rawRouter
	p, c   *rawpeer.Peer // the producer and the consumer
	out    *rawpeer.Link
	in     *rawpeer.Link
	before rawCounts
}

func newPair(t *testing.T, credit uint32, change ...func(*rawConfig)) *pair {
	t.Helper()
	r := startRouter(t, change...)
	x := &pair{r: r, before: r.counts()}
	x.c, x.p = r.session(t), r.session(t)
	x.in = x.c.Receiver("q", credit)
	x.out = x.p.Sender("q")
	x.out.AwaitCredit(int(r.in.Options.LinkCapacity))
	return x
}

// expectQuiet is like the router's expectQuiet, but ignores flows to the sender.
func (x *pair) expectQuiet(t *testing.T) {
	t.Helper()
	x.r.flush(t, x.p, x.c)
	x.p.DiscardFlows()
	x.r.expectQuiet(t, x.p, x.c)
}

// closeAndCheck closes both connections and makes the final health check.
func (x *pair) closeAndCheck(t *testing.T) {
	t.Helper()
	x.expectQuiet(t)
	x.p.Close()
	x.c.Close()
	x.r.checkHealthy(t, x.before)
}

// waysToLeave are the ways in which a receiver can disappear.
var waysToLeave = map[string]func(l *rawpeer.Link){
	"detach":       func(l *rawpeer.Link) { l.Detach(false) },
	"close a link": func(l *rawpeer.Link) { l.Detach(true) },
	"end": func(l *rawpeer.Link) {
		l.Peer.Send(l.Channel, &amqp.End{})
		rawpeer.Take[*amqp.End](l.Peer)
	},
	"close": func(l *rawpeer.Link) { l.Peer.Close() },
	"drop":  func(l *rawpeer.Link) { l.Peer.Conn.Close() },
}

// RT F54, F53: of ten messages, six are delivered and none is settled. When the receiver leaves, four are released and six are
// modified.
func TestF54ReleasedAndModified(t *testing.T) {
	for how, leave := range waysToLeave {
		t.Run(how, func(t *testing.T) {
			x := newPair(t, 6)
			first := x.out.SendAll(rawpeer.Numbered(10), false)
			if got := x.in.ReceiveBodies(6); !slices.Equal(got, rawpeer.Numbers(0, 6)) {
				t.Errorf("received %q", got)
			}
			x.expectQuiet(t)
			leave(x.in)
			ids := []uint32{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}
			for id, got := range x.p.Outcomes(ids...) {
				want := modifiedFailed
				if id >= first+6 {
					want = "released"
				}
				if got != want {
					t.Errorf("delivery %d is %s, want %s", id, got, want)
				}
			}
			s := x.r.link(t, x.out.Name)
			if s.Modified != 6 || s.Released != 4 || s.Unsettled != 0 {
				t.Errorf("link counts %d modified, %d released, %d unsettled", s.Modified, s.Released, s.Unsettled)
			}
			x.p.Pending = nil
			x.p.Close()
			x.c.Conn.Close()
			x.r.checkHealthy(t, x.before)
		})
		t.Run(how+", settled messages", func(t *testing.T) {
			x := newPair(t, 6)
			x.out.SendAll(rawpeer.Numbered(10), true)
			x.in.ReceiveBodies(6)
			x.expectQuiet(t)
			leave(x.in)
			rig.Eventually(t, rawWait, func() bool { return x.r.Stats().DroppedPresettled == 4 }, func() string {
				return fmt.Sprintf("%d dropped, want 4", x.r.Stats().DroppedPresettled)
			})
			x.r.flush(t, x.p)
			x.p.DiscardFlows()
			x.r.expectQuiet(t, x.p)
			x.p.Close()
			x.c.Conn.Close()
			x.r.checkHealthy(t, x.before)
		})
		t.Run(how+", decided and not settled", func(t *testing.T) {
			x := newPair(t, 10)
			id := x.out.Send(rawpeer.Message("x"), false)
			d := x.in.Receive()
			x.in.Dispose(d.ID(), d.ID(), false, amqp.StateAccepted)
			if got := x.p.TakeDisposition("accepted"); got.Settled || rawpeer.StateText(got.State) != "accepted" {
				t.Errorf("got %+v", got)
			}
			leave(x.in)
			if got := x.p.Outcomes(id)[id]; got != "accepted" { // F76: the earlier outcome stands
				t.Errorf("outcome %s, want accepted", got)
			}
		})
	}
	t.Run("only part was sent", func(t *testing.T) {
		x := newPair(t, 10, withConn(func(o *router.ConnOptions) { o.MaxFrameSize = 4096 }), withStreams)
		b, id := x.out.EncodeParts(rawpeer.Split(rawpeer.DataMessage(300_000), 4000), nil)
		x.p.Write(b[:len(b)*2/3]...)
		x.in.NextTransfer()
		x.r.flush(t, x.p, x.c)
		x.c.Pending = nil
		x.in.Detach(true)
		d := x.p.TakeDisposition("released") // F57: at once
		if d.Settled || rawpeer.StateText(d.State) != "released" {
			t.Errorf("got %+v %s, want released, unsettled", d, rawpeer.StateText(d.State))
		}
		x.p.Write(b[len(b)*2/3:]...)
		if got := x.p.Outcomes(id)[id]; got != "released" {
			t.Errorf("outcome %s, want released", got)
		}
		x.r.flush(t, x.c)
		x.c.Pending = nil
		x.closeAndCheck(t)
	})
}

// RT F56: a receiver keeps its deliveries after their sender has left.
func TestF56SenderLost(t *testing.T) {
	for _, how := range []string{"detach", "end", "close", "drop"} {
		t.Run(how, func(t *testing.T) {
			x := newPair(t, 1)
			x.out.SendAll(rawpeer.Numbered(2), false)
			d := x.in.Receive()
			x.expectQuiet(t)
			switch how {
			case "detach":
				x.out.Detach(true)
			case "end":
				x.p.Send(0, &amqp.End{})
				rawpeer.Take[*amqp.End](x.p)
			case "close":
				x.p.Close()
			case "drop":
				x.p.Conn.Close()
			}
			x.r.syncCore()
			x.r.expectQuiet(t, x.c)
			x.in.Settle(d, amqp.StateAccepted)
			x.in.Flow(1) // the one queued is still delivered
			if e := x.in.Receive(); e.Body() != "1" {
				t.Errorf("received %q", e.Body())
			} else {
				x.in.Settle(e, stateRejected)
			}
			x.r.expectQuiet(t, x.c)
			if i := x.r.link(t, x.in.Name); i.Unsettled != 0 || i.Undelivered != 0 || i.Deliveries != 2 {
				t.Errorf("link is %+v", i)
			}
			x.c.Close()
			x.p.Conn.Close()
			x.r.checkHealthy(t, x.before)
		})
	}
}

// RT F57: an outcome for a message that is still arriving reaches the sender at once. The settlement follows when the message is
// complete.
func TestF57OutcomeWhileArriving(t *testing.T) {
	payload := rawpeer.DataMessage(400_000)
	for name, state := range map[string]amqp.Raw{
		"accepted": amqp.StateAccepted, "rejected": stateRejected, "released": amqp.StateReleased,
	} {
		t.Run(name, func(t *testing.T) {
			x := newPair(t, 10, withStreams)
			b, id := x.out.EncodeParts(rawpeer.Split(payload, 10_000), nil)
			x.p.Write(b[:len(b)/2]...)
			f := x.in.NextTransfer()
			d := f.Body.(*amqp.Transfer)
			x.in.Dispose(d.DeliveryID.V, d.DeliveryID.V, true, state)
			got := x.p.TakeDisposition("the outcome")
			if got.Settled || got.First != id || rawpeer.StateText(got.State) != name {
				t.Errorf("got %+v %s, want %s, unsettled", got, rawpeer.StateText(got.State), name)
			}
			x.discardTransfers(t)
			x.p.Write(b[len(b)/2:]...)
			if got := x.p.Outcomes(id)[id]; got != name {
				t.Errorf("outcome %s, want %s", got, name)
			}
			x.out.AwaitCredit(250)
			// The link still works.
			x.discardTransfers(t)
			id = x.out.Send(rawpeer.Message("next"), false)
			if e := x.in.Receive(); e.Body() != "next" {
				t.Errorf("received %q", e.Body())
			} else {
				x.in.Settle(e, amqp.StateAccepted)
			}
			if got := x.p.Outcomes(id)[id]; got != "accepted" {
				t.Errorf("outcome %s", got)
			}
			x.closeAndCheck(t)
		})
	}
}

// discardTransfers waits until no frame is in flight, and discards the pending transfers and flows.
func (x *pair) discardTransfers(t *testing.T) {
	t.Helper()
	x.r.flush(t, x.p, x.c)
	x.p.DiscardFlows()
	x.c.Pending = slices.DeleteFunc(x.c.Pending, x.in.IsTransfer)
	x.r.expectQuiet(t, x.p, x.c)
}

// RT F66: aborted deliveries.
func TestF66Abort(t *testing.T) {
	long := rawpeer.DataMessage(400_000)
	abort := func(x *pair) { x.p.Write(x.out.EncodeTransfer(amqp.Transfer{Aborted: true}, nil)) }
	good := func(t *testing.T, x *pair) {
		t.Helper()
		id := x.out.Send(rawpeer.Message("good"), false)
		d := x.in.Receive()
		if d.Body() != "good" || d.WasAborted {
			t.Errorf("received %q, aborted %t", d.Body(), d.WasAborted)
		}
		x.in.Settle(d, amqp.StateAccepted)
		if got := x.p.Outcomes(id)[id]; got != "accepted" {
			t.Errorf("outcome of the good one %s", got)
		}
		x.out.AwaitCredit(250)
		x.closeAndCheck(t)
	}
	for _, settled := range []bool{false, true} {
		begin := func(x *pair, payload []byte, n int) {
			b, _ := x.out.EncodeParts(append(rawpeer.Split(payload, n), nil), func(i int, t *amqp.Transfer) {
				t.Settled = amqp.Some(settled)
				t.More = true
			})
			x.out.Peer.Write(b...)
		}
		name := fmt.Sprint(", settled ", settled)
		t.Run("before anything is forwarded"+name, func(t *testing.T) {
			x := newPair(t, 1, withStreams)
			for range 20 {
				begin(x, rawpeer.DataMessage(1000), 100)
				abort(x)
				x.out.AwaitCredit(250)
			}
			x.expectQuiet(t)
			good(t, x)
		})
		t.Run("with the first frame"+name, func(t *testing.T) {
			x := newPair(t, 1, withStreams)
			tr := x.out.NextDelivery()
			tr.Settled = amqp.Some(settled)
			tr.Aborted = true
			x.p.Write(x.out.EncodeTransfer(tr, nil))
			x.out.AwaitCredit(250)
			x.expectQuiet(t)
			good(t, x)
		})
		t.Run("while it is forwarded"+name, func(t *testing.T) {
			x := newPair(t, 2, withStreams)
			begin(x, long, 10_000)
			x.in.NextTransfer()
			abort(x)
			d := x.in.Receive()
			if !d.WasAborted {
				t.Errorf("the delivery ended without being aborted")
			}
			x.out.AwaitCredit(250)
			good(t, x)
		})
		t.Run("without credit of the receiver"+name, func(t *testing.T) {
			x := newPair(t, 0, withStreams)
			begin(x, long, 10_000)
			x.expectQuiet(t)
			abort(x)
			x.out.AwaitCredit(250)
			x.expectQuiet(t)
			x.in.Flow(1)
			x.expectQuiet(t)
			good(t, x)
		})
		t.Run("behind another in the queue"+name, func(t *testing.T) {
			x := newPair(t, 0, withStreams)
			id := x.out.Send(rawpeer.Message("first"), false)
			begin(x, long, 10_000)
			x.expectQuiet(t)
			abort(x)
			x.expectQuiet(t)
			x.in.Flow(2)
			d := x.in.Receive()
			if d.Body() != "first" {
				t.Errorf("received %q", d.Body())
			}
			x.in.Settle(d, amqp.StateAccepted)
			if got := x.p.Outcomes(id)[id]; got != "accepted" {
				t.Errorf("outcome %s", got)
			}
			x.expectQuiet(t)
			good(t, x)
		})
		t.Run("multicast, one without credit"+name, func(t *testing.T) {
			r := startRouter(t, withDistributions(router.Balanced), withStreams)
			before := r.counts()
			f := r.receiverGroup(t, "multicast/q", 2, 0, 2)
			p := r.session(t)
			l := p.Sender("multicast/q")
			l.AwaitCredit(250)
			x := &pair{r: r, p: p, out: l}
			begin(x, long, 10_000)
			for _, i := range []int{0, 2} {
				f.links[i].NextTransfer()
			}
			abort(x)
			for _, i := range []int{0, 2} {
				if d := f.links[i].Receive(); !d.WasAborted {
					t.Errorf("receiver %d: not aborted", i)
				}
			}
			l.AwaitCredit(250)
			f.links[1].Flow(1)
			id := l.Send(rawpeer.Message("good"), false)
			for i, in := range f.links {
				d := in.Receive()
				if d.Body() != "good" {
					t.Errorf("receiver %d: %q", i, d.Body())
				}
				in.Settle(d, amqp.StateAccepted)
			}
			if got := p.Outcomes(id)[id]; got != "accepted" {
				t.Errorf("outcome %s", got)
			}
			l.AwaitCredit(250)
			r.expectQuiet(t, append(f.peers, p)...)
			f.close()
			p.Close()
			r.checkHealthy(t, before)
		})
		// A sender that leaves in the middle of a message aborts it.
		for _, how := range []string{"detach", "end", "close", "drop"} {
			t.Run("the sender leaves by "+how+name, func(t *testing.T) {
				x := newPair(t, 2, withStreams)
				begin(x, long, 10_000)
				x.in.NextTransfer()
				switch how {
				case "detach":
					x.out.Detach(true)
				case "end":
					x.p.Send(0, &amqp.End{})
					rawpeer.Take[*amqp.End](x.p)
				case "close":
					x.p.Close()
				case "drop":
					x.p.Conn.Close()
				}
				if d := x.in.Receive(); !d.WasAborted {
					t.Error("the delivery ended without being aborted")
				}
				if how == "close" || how == "drop" {
					x.p = x.r.session(t)
				} else if how == "end" {
					x.p.Pending = nil
					x.p.Begin(0)
				}
				x.out = x.p.Sender("q")
				x.out.AwaitCredit(250)
				good(t, x)
			})
		}
	}
	t.Run("with an outcome before the abort", func(t *testing.T) {
		x := newPair(t, 2, withStreams)
		b, id := x.out.EncodeParts(append(rawpeer.Split(long, 10_000), nil), func(_ int, t *amqp.Transfer) { t.More = true })
		x.p.Write(b...)
		d := x.in.NextTransfer().Body.(*amqp.Transfer)
		x.in.Dispose(d.DeliveryID.V, d.DeliveryID.V, true, stateRejected)
		if got := x.p.TakeDisposition("rejected"); got.First != id || got.Settled {
			t.Errorf("got %+v", got)
		}
		abort(x)
		x.out.AwaitCredit(250)
		x.r.flush(t, x.p, x.c)
		for x.in.PendingTransfers() > 0 {
			if f := x.in.NextTransfer().Body.(*amqp.Transfer); x.in.PendingTransfers() == 0 && !f.Aborted {
				t.Errorf("the last frame is %+v, want it aborted", f)
			}
		}
		good(t, x)
	})
}

// RT F67: the settled flag may be set on a later transfer.
func TestF67SettledLate(t *testing.T) {
	for name, payload := range map[string][]byte{"short": rawpeer.DataMessage(1000), "streamed": rawpeer.DataMessage(400_000)} {
		settleAt := func(at int) func(int, *amqp.Transfer) {
			return func(i int, t *amqp.Transfer) {
				if i >= at {
					t.Settled = amqp.Some(true)
				}
			}
		}
		pieces := rawpeer.Split(payload, len(payload)/40)
		for what, at := range map[string]int{"the second": 1, "the last": len(pieces) - 1} {
			t.Run(name+", with "+what+" frame", func(t *testing.T) {
				x := newPair(t, 10)
				b, _ := x.out.EncodeParts(pieces, settleAt(at))
				x.p.Write(b...)
				d := x.in.Receive()
				if !bytes.Equal(d.Payload, payload) {
					t.Errorf("%d bytes arrived, want %d", len(d.Payload), len(payload))
				}
				if !d.WasSettled {
					s := rawpeer.Take[*amqp.Disposition](x.c)
					if s.Role != amqp.RoleSender || !s.Settled || s.First != d.ID() {
						t.Errorf("got %+v, want the sender's settlement", s)
					}
				}
				x.out.AwaitCredit(250)
				x.closeAndCheck(t)
			})
		}
		t.Run(name+", with a disposition before the last frame", func(t *testing.T) {
			x := newPair(t, 10)
			b, id := x.out.EncodeParts(pieces, nil)
			last := len(b) - 1
			x.p.Write(b[:last]...)
			x.out.Dispose(id, id, true, amqp.StateAccepted)
			x.r.flush(t, x.p, x.c)
			for _, f := range x.c.Pending {
				if d, ok := f.Body.(*amqp.Disposition); ok {
					t.Errorf("the receiver got %+v before the last frame", d)
				}
			}
			x.p.Write(b[last])
			d := x.in.Receive()
			if !bytes.Equal(d.Payload, payload) {
				t.Errorf("%d bytes arrived, want %d", len(d.Payload), len(payload))
			}
			if !d.WasSettled {
				s := rawpeer.Take[*amqp.Disposition](x.c)
				if s.Role != amqp.RoleSender || !s.Settled || s.First != d.ID() {
					t.Errorf("got %+v, want the sender's settlement", s)
				}
			}
			x.out.AwaitCredit(250)
			x.closeAndCheck(t)
		})
	}
}

// RT F69: a stream without a consumer is read and discarded.
func TestF69DiscardedStream(t *testing.T) {
	payload := (&amqp.Message{Properties: &amqp.Properties{To: amqp.Some("nobody")}, Body: make([]byte, 600_000), BodyKind: amqp.BodyData}).Append(nil)
	for _, settled := range []bool{true, false} {
		t.Run(fmt.Sprint("settled ", settled), func(t *testing.T) {
			r := startRouter(t, withCapacity(3))
			before := r.counts()
			p := r.session(t)
			l := p.AnonymousSender()
			l.AwaitCredit(3)
			for range 10 {
				b, id := l.EncodeParts(rawpeer.Split(payload, 16_000), func(_ int, t *amqp.Transfer) { t.Settled = amqp.Some(settled) })
				p.Write(b...)
				l.AwaitCredit(3)
				if !settled {
					d := p.TakeDisposition("released")
					if rawpeer.StateText(d.State) != "released" || !d.Settled {
						t.Errorf("got %+v %s", d, rawpeer.StateText(d.State))
					}
					_ = id
				}
			}
			r.expectQuiet(t, p)
			p.Close()
			r.checkHealthy(t, before)
		})
	}
}

// RT F70: state and settlement travel separately, both ways.
func TestF70ThreeWay(t *testing.T) {
	for mode, rcv := range map[string]uint8{"first": amqp.RcvSettleModeFirst, "second": amqp.RcvSettleModeSecond} {
		t.Run("receiver settles "+mode, func(t *testing.T) {
			r := startRouter(t)
			before := r.counts()
			c, p := r.session(t), r.session(t)
			in := c.AttachReceiver(0, &amqp.Attach{Source: &amqp.Source{Address: amqp.Some("q")}, RcvSettleMode: amqp.Some(rcv)}, 100)
			l := p.AttachSender(0, &amqp.Attach{Target: &amqp.Target{Address: amqp.Some("q")}, RcvSettleMode: amqp.Some(rcv)})
			l.AwaitCredit(250)
			for i, state := range []amqp.Raw{amqp.StateAccepted, stateRejected, amqp.StateReleased} {
				id := l.Send(rawpeer.Message(fmt.Sprint(i)), false)
				d := in.Receive()
				r.expectQuiet(t, p, c)
				in.Dispose(d.ID(), d.ID(), false, state)
				got := p.TakeDisposition("state")
				if got.Role != amqp.RoleReceiver || got.Settled || got.First != id || rawpeer.StateText(got.State) != rawpeer.StateText(state) {
					t.Errorf("sender got %+v %s, want %s unsettled", got, rawpeer.StateText(got.State), rawpeer.StateText(state))
				}
				r.expectQuiet(t, p, c)
				l.Dispose(id, id, true, nil)
				got = rawpeer.Take[*amqp.Disposition](c)
				if got.Role != amqp.RoleSender || !got.Settled || got.First != d.ID() {
					t.Errorf("receiver got %+v, want the settlement", got)
				}
				l.AwaitCredit(250)
				r.expectQuiet(t, p, c)
			}
			if i := r.link(t, l.Name); i.Unsettled != 0 {
				t.Errorf("%d unsettled", i.Unsettled)
			}
			p.Close()
			c.Close()
			r.checkHealthy(t, before)
		})
	}
	t.Run("ranges", func(t *testing.T) { // F78
		x := newPair(t, 100)
		first := x.out.SendAll(rawpeer.Numbered(100), false)
		x.in.ReceiveBodies(100)
		x.in.Dispose(0, 99, false, amqp.StateAccepted)
		sum := 0
		for sum < 100 {
			d := x.p.TakeDisposition("accepted")
			if d.Settled || rawpeer.StateText(d.State) != "accepted" {
				t.Fatalf("got %+v", d)
			}
			sum += int(d.Last.Or(d.First)-d.First) + 1
		}
		x.out.Dispose(first, first+99, true, nil)
		for sum = 0; sum < 100; {
			d := rawpeer.Take[*amqp.Disposition](x.c)
			if !d.Settled || d.Role != amqp.RoleSender {
				t.Fatalf("got %+v", d)
			}
			sum += int(d.Last.Or(d.First)-d.First) + 1
		}
		x.out.AwaitCredit(250)
		x.closeAndCheck(t)
	})
	t.Run("both settle at once", func(t *testing.T) {
		x := newPair(t, 100)
		for range 50 {
			id := x.out.Send(rawpeer.Message("x"), false)
			d := x.in.Receive()
			x.in.Settle(d, amqp.StateAccepted)
			x.out.Dispose(id, id, true, nil)
			x.r.flush(t, x.p, x.c)
			for _, p := range []*rawpeer.Peer{x.p, x.c} { // each may have received the other's disposition
				p.Pending = slices.DeleteFunc(p.Pending, func(f rawpeer.Frame) bool {
					got, ok := f.Body.(*amqp.Disposition)
					return ok && got.Settled && got.First == got.Last.Or(got.First)
				})
			}
			x.in.Flow(100)
		}
		x.expectQuiet(t)
		for _, name := range []string{x.out.Name, x.in.Name} {
			if i := x.r.link(t, name); i.Unsettled != 0 {
				t.Errorf("%d unsettled", i.Unsettled)
			}
		}
		x.out.FlowWith(amqp.Flow{Echo: true})
		x.out.AwaitCredit(250)
		x.closeAndCheck(t)
	})
}

// F72, F73, F74: the parts of a delivery state that are relayed to the other side.
func TestF72StatesRelayed(t *testing.T) {
	annotations := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x"), Value: "y"}, {Key: amqp.Symbol("n"), Value: int32(7)}})
	info := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("detail"), Value: amqp.List{int32(1), "two"}}})
	transactional := amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(0x34), Value: amqp.List{[]byte("txn-7"), amqp.Described{Descriptor: uint64(0x24), Value: amqp.List{}}}})
	declared := amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(0x33), Value: amqp.List{[]byte("txn-8")}})
	private := amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(0x0000_4711_0000_0001), Value: amqp.List{"own", int32(1), nil, amqp.Map{{Key: "k", Value: true}}}})
	tests := []struct {
		name  string
		state amqp.Raw
		want  string // "" means the same bytes
	}{
		{"received", amqp.AppendReceived(nil, amqp.Received{SectionNumber: 3, SectionOffset: 77}), "received 3 77"},
		{"accepted", amqp.StateAccepted, "accepted"},
		{"accepted, with a list", amqp.Raw{0x00, 0x80, 0, 0, 0, 0, 0, 0, 0, 0x24, 0xc0, 1, 0}, "accepted"},
		{"accepted, symbolic", amqp.Raw("\x00\xa3\x12amqp:accepted:list\x45"), "accepted"},
		{"released", amqp.StateReleased, "released"},
		{"rejected", stateRejected, "rejected"},
		{"rejected with condition, text and info", amqp.AppendRejected(nil, &amqp.Error{Condition: "test:refused", Description: "not today", Info: info}),
			`rejected test:refused "not today" [{detail [1 two]}]`},
		{"rejected with a condition", amqp.AppendRejected(nil, &amqp.Error{Condition: "test:refused"}), `rejected test:refused ""`},
		{"modified with nothing", amqp.AppendModified(nil, false, false, nil), modifiedFailed}, // F73
		{"modified failed", amqp.AppendModified(nil, true, false, nil), modifiedFailed},
		{"modified undeliverable", amqp.AppendModified(nil, false, true, nil), "modified failed=true undeliverable=true"},
		{"modified with annotations", amqp.AppendModified(nil, true, true, annotations), "modified failed=true undeliverable=true [{x y} {n 7}]"},
		{"transactional", transactional, ""},
		{"declared", declared, ""},
		{"private", private, ""},
	}
	x := newPair(t, 1000)
	for _, tt := range tests {
		want := tt.want
		check := func(t *testing.T, got amqp.Raw) {
			t.Helper()
			if want == "" && !bytes.Equal(got, tt.state) {
				t.Errorf("state %x, want %x", []byte(got), []byte(tt.state))
			} else if want != "" && rawpeer.StateText(got) != want {
				t.Errorf("state %s, want %s", rawpeer.StateText(got), want)
			}
		}
		t.Run("from the receiver, settled/"+tt.name, func(t *testing.T) {
			x.out.Send(rawpeer.Message("x"), false)
			x.in.Settle(x.in.Receive(), tt.state)
			d := x.p.TakeDisposition("state")
			check(t, d.State)
			if !d.Settled {
				t.Error("not settled")
			}
			x.expectQuiet(t)
		})
		t.Run("from the receiver, unsettled/"+tt.name, func(t *testing.T) {
			id := x.out.Send(rawpeer.Message("x"), false)
			got := x.in.Receive()
			x.in.Dispose(got.ID(), got.ID(), false, tt.state)
			d := x.p.TakeDisposition("state")
			check(t, d.State)
			if d.Settled {
				t.Error("settled")
			}
			x.in.Dispose(got.ID(), got.ID(), false, tt.state)
			x.expectQuiet(t) // F76: a repeated state is not relayed
			x.out.Dispose(id, id, true, nil)
			if d := rawpeer.Take[*amqp.Disposition](x.c); !d.Settled {
				t.Errorf("receiver got %+v", d)
			}
			x.expectQuiet(t)
		})
		t.Run("from the sender/"+tt.name, func(t *testing.T) {
			id := x.out.Send(rawpeer.Message("x"), false)
			got := x.in.Receive()
			x.out.Dispose(id, id, false, tt.state)
			d := rawpeer.Take[*amqp.Disposition](x.c)
			check(t, d.State)
			if d.Settled || d.Role != amqp.RoleSender {
				t.Errorf("receiver got %+v", d)
			}
			x.in.Settle(got, amqp.StateAccepted)
			if got := x.p.Outcomes(id)[id]; got != "accepted" {
				t.Errorf("outcome %s", got)
			}
			x.expectQuiet(t)
		})
		t.Run("on the transfer/"+tt.name, func(t *testing.T) {
			for _, settled := range []bool{false, true} {
				tr := x.out.NextDelivery()
				tr.State, tr.Settled = tt.state, amqp.Some(settled)
				x.p.Write(x.out.EncodeTransfer(tr, rawpeer.Message("x")))
				d := x.in.Receive()
				if len(d.States) != 1 {
					t.Fatalf("%d states on the transfer, want one", len(d.States))
				}
				check(t, d.States[0])
				if d.WasSettled != settled {
					t.Errorf("settled %t, want %t", d.WasSettled, settled)
				}
				if !settled {
					x.in.Settle(d, amqp.StateAccepted)
					if got := x.p.Outcomes(tr.DeliveryID.V)[tr.DeliveryID.V]; got != "accepted" {
						t.Errorf("outcome %s", got)
					}
				}
				x.expectQuiet(t)
			}
		})
	}
	x.closeAndCheck(t)
}

// F72, F76: a series of states of one delivery.
func TestF76StatesInSeries(t *testing.T) {
	received := func(n uint64) amqp.Raw {
		return amqp.AppendReceived(nil, amqp.Received{SectionNumber: 3, SectionOffset: n})
	}
	private := func(s string) amqp.Raw {
		return amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(0x1000), Value: amqp.List{s}})
	}
	tests := []struct {
		name string
		said []amqp.Raw
		want []string
	}{
		{"received, then accepted", []amqp.Raw{received(1), received(2), amqp.StateAccepted}, []string{"received 3 1", "received 3 2", "accepted"}},
		{"different data of one code", []amqp.Raw{private("a"), private("b"), private("a")},
			[]string{rawpeer.StateText(private("a")), rawpeer.StateText(private("b")), rawpeer.StateText(private("a"))}},
		{"the same again", []amqp.Raw{received(1), received(1), private("a"), private("a")}, []string{"received 3 1", rawpeer.StateText(private("a"))}},
		{"after a terminal state", []amqp.Raw{amqp.StateAccepted, amqp.StateReleased, received(1), stateRejected}, []string{"accepted"}},
		{"terminal twice", []amqp.Raw{amqp.StateReleased, amqp.StateReleased}, []string{"released"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			x := newPair(t, 10)
			id := x.out.Send(rawpeer.Message("x"), false)
			d := x.in.Receive()
			var got []string
			for _, s := range tt.said {
				x.in.Dispose(d.ID(), d.ID(), false, s)
				x.r.flush(t, x.c, x.p)
			}
			for len(x.p.Pending) > 0 {
				s := rawpeer.Take[*amqp.Disposition](x.p)
				if s.Settled || s.First != id {
					t.Errorf("got %+v", s)
				}
				got = append(got, rawpeer.StateText(s.State))
			}
			if !slices.Equal(got, tt.want) {
				t.Errorf("sender got %q, want %q", got, tt.want)
			}
			x.in.Settle(d, stateRejected)
			last := tt.want[len(tt.want)-1]
			if got := x.p.Outcomes(id)[id]; len(tt.said) > 0 && terminal(last) && got != last {
				t.Errorf("settled with %s, want %s to stand", got, last)
			} else if !terminal(last) && got != "rejected" {
				t.Errorf("settled with %s, want rejected", got)
			}
			x.closeAndCheck(t)
		})
	}
}

func terminal(s string) bool { return s == "accepted" || s == "released" || s == "rejected" }

// RT F75: a receiver that wants settled deliveries.
func TestF75SettledForReceiver(t *testing.T) {
	for name, payload := range map[string][]byte{"short": rawpeer.Message("x"), "long": rawpeer.DataMessage(50_000), "streamed": rawpeer.DataMessage(400_000)} {
		t.Run(name, func(t *testing.T) {
			r := startRouter(t)
			before := r.counts()
			c, p := r.session(t), r.session(t)
			in := c.AttachReceiver(0, &amqp.Attach{Source: &amqp.Source{Address: amqp.Some("q")}, SndSettleMode: amqp.Some(amqp.SndSettleModeSettled)}, 2)
			l := p.Sender("q")
			l.AwaitCredit(250)
			for i := range 2 {
				b, id := l.EncodeParts(rawpeer.Split(payload, 16_000), nil)
				p.Write(b...)
				d := in.Receive()
				if !d.WasSettled || !bytes.Equal(d.Payload, payload) {
					t.Errorf("delivery %d: settled %t, %d bytes", i, d.WasSettled, len(d.Payload))
				}
				if got := p.Outcomes(id)[id]; got != "accepted" {
					t.Errorf("outcome %s, want accepted", got)
				}
				l.AwaitCredit(250)
			}
			// Without credit the message is not sent, and so not accepted either.
			b, id := l.EncodeParts(rawpeer.Split(payload, 16_000), nil)
			p.Write(b...)
			r.flush(t, p, c)
			p.DiscardFlows()
			r.expectQuiet(t, p, c)
			in.Detach(true)
			if got := p.Outcomes(id)[id]; got != "released" {
				t.Errorf("outcome %s, want released", got)
			}
			r.flush(t, p, c)
			p.DiscardFlows()
			p.Close()
			c.Close()
			r.checkHealthy(t, before)
		})
	}
}

// RT F77, F62: in-process subscribers get whole messages, and may settle them at any time.
func TestF77Subscribers(t *testing.T) {
	payloads := map[string][]byte{"short": rawpeer.Message("x"), "streamed": rawpeer.DataMessage(400_000)}
	for name, payload := range payloads {
		t.Run(name, func(t *testing.T) {
			r := startRouter(t)
			before := r.counts()
			requests := make(chan *router.Request, 10)
			cancel := r.Subscribe("service", false, func(q *router.Request) { requests <- q })
			p := r.session(t)
			l := p.Sender("service")
			l.AwaitCredit(250)
			for state, want := range map[string]amqp.Raw{
				"accepted": amqp.StateAccepted,
				`rejected test:no "because"`: amqp.AppendRejected(nil, &amqp.Error{
					Condition: "test:no", Description: "because"}),
			} {
				b, id := l.EncodeParts(rawpeer.Split(payload, 16_000), nil)
				p.Write(b...)
				q := <-requests
				if !bytes.Equal(q.Message, payload) {
					t.Errorf("%d bytes arrived, want %d", len(q.Message), len(payload))
				}
				r.flush(t, p)
				p.DiscardFlows()
				r.expectQuiet(t, p)
				q.Settle(want)
				if got := p.Outcomes(id)[id]; got != state {
					t.Errorf("outcome %s, want %s", got, state)
				}
				l.AwaitCredit(250)
			}
			// A presettled message, and one whose sender has left by then.
			b, _ := l.EncodeParts(rawpeer.Split(payload, 16_000), func(_ int, t *amqp.Transfer) { t.Settled = amqp.Some(true) })
			p.Write(b...)
			(<-requests).Settle(amqp.StateAccepted)
			l.AwaitCredit(250)
			b, _ = l.EncodeParts(rawpeer.Split(payload, 16_000), nil)
			p.Write(b...)
			late := <-requests
			p.Close()
			late.Settle(amqp.StateAccepted)
			cancel()
			r.checkHealthy(t, before)
		})
	}
}

// RT F93, F94: presettled messages for a stalled receiver.
func TestF93PresettledOverload(t *testing.T) {
	const capacity = 10
	t.Run("the first and the last stay", func(t *testing.T) {
		x := newPair(t, 0, withCapacity(capacity))
		x.out.SendAll(rawpeer.Numbered(capacity), true)
		x.out.AwaitCredit(capacity) // the receiver counts as stalled
		x.out.Send(rawpeer.Message("last"), true)
		x.out.AwaitCredit(capacity)
		x.expectQuiet(t)
		x.in.Flow(100)
		if got := x.in.ReceiveBodies(2); !slices.Equal(got, []string{"0", "last"}) {
			t.Errorf("received %q, want the first and the last", got)
		}
		x.expectQuiet(t)
		if s, i := x.r.Stats(), x.r.link(t, x.in.Name); s.DroppedPresettled != capacity-1 || i.DroppedPresettled != capacity-1 || i.Undelivered != 0 {
			t.Errorf("router dropped %d, link %d with %d undelivered, want %d each and none", s.DroppedPresettled, i.DroppedPresettled, i.Undelivered, capacity-1)
		}
		x.closeAndCheck(t)
	})
	t.Run("a message that is half sent stays whole", func(t *testing.T) {
		r := startRouter(t, withCapacity(capacity))
		before := r.counts()
		c := r.open(t)
		c.BeginWith(0, &amqp.Begin{IncomingWindow: 2, OutgoingWindow: 100})
		in := c.Receiver("q", 1)
		p := r.session(t)
		l := p.Sender("q")
		l.AwaitCredit(capacity)
		payload := rawpeer.DataMessage(100_000) // two of its frames fit the window
		b, _ := l.EncodeParts(rawpeer.Split(payload, 16_000), func(_ int, t *amqp.Transfer) { t.Settled = amqp.Some(true) })
		p.Write(b...)
		for i := range 5 * capacity {
			l.AwaitCredit(capacity)
			l.Send(rawpeer.Message(fmt.Sprint(i)), true)
		}
		r.flush(t, p)
		c.Sessions[0].Window = 1000
		in.Flow(100)
		if d := in.Receive(); !bytes.Equal(d.Payload, payload) {
			t.Errorf("%d bytes arrived, want %d", len(d.Payload), len(payload))
		}
		if d := in.Receive(); d.Body() == "" {
			t.Error("an empty message")
		}
		r.flush(t, p, c)
		c.Pending = nil
		p.DiscardFlows()
		r.expectQuiet(t, p)
		p.Close()
		c.Close()
		r.checkHealthy(t, before)
	})
	t.Run("unsettled ones are not dropped", func(t *testing.T) {
		x := newPair(t, 0, withCapacity(capacity))
		var want []string
		first := uint32(0)
		for i := range capacity { // in turn
			x.out.Send(rawpeer.Message(fmt.Sprint("settled ", i)), true)
			x.out.AwaitCredit(capacity - i)
			id := x.out.Send(rawpeer.Message(fmt.Sprint("unsettled ", i)), false)
			if i == 0 {
				first = id
			}
			want = append(want, fmt.Sprint("unsettled ", i))
		}
		x.expectQuiet(t)
		x.in.Flow(100)
		x.r.flush(t, x.p, x.c)
		var got []string
		for x.in.PendingTransfers() > 0 {
			d := x.in.Receive()
			if !d.WasSettled {
				got = append(got, d.Body())
				x.in.Settle(d, amqp.StateAccepted)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("received %q, want %q", got, want)
		}
		for i := range capacity {
			id := first + uint32(2*i)
			if got := x.p.Outcomes(id)[id]; got != "accepted" {
				t.Errorf("outcome %s", got)
			}
		}
		x.closeAndCheck(t)
	})
}

// AMQP 1.0 part 2 §2.7.1: no frame exceeds its receiver's max-frame-size, even if it relays data from a larger frame.
func TestF72SmallFrames(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	c, p := r.session(t), r.dial(t)
	p.OpenWith(&amqp.Open{ContainerID: "raw", MaxFrameSize: amqp.Some(uint32(512))})
	p.Begin(0)
	in := c.Receiver("q", 100)
	l := p.Sender("q")
	l.AwaitCredit(250)
	long := strings.Repeat("because ", 500)
	for name, state := range map[string]amqp.Raw{
		"rejected": amqp.AppendRejected(nil, &amqp.Error{Condition: "test:refused", Description: long}),
		"modified": amqp.AppendModified(nil, true, true, amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x"), Value: long}})),
		"private":  amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(0x1234), Value: amqp.List{long}}),
	} {
		id := l.Send(rawpeer.Message("x"), false)
		in.Settle(in.Receive(), state)
		got := p.Outcomes(id)[id]
		if name != "private" && !strings.HasPrefix(got, name) {
			t.Errorf("outcome %s, want %s", got, name)
		}
		l.AwaitCredit(250)
	}
	// The opposite direction: a sender's state on a transfer, for a receiver with a small max-frame-size.
	small := p.Receiver("small", 100)
	big := c.Sender("small")
	big.AwaitCredit(250)
	tr := big.NextDelivery()
	tr.State = amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(0x1234), Value: amqp.List{long}})
	payload := rawpeer.DataMessage(3000)
	c.Write(big.EncodeTransfer(tr, payload))
	if d := small.Receive(); !bytes.Equal(d.Payload, payload) {
		t.Errorf("%d bytes arrived, want %d", len(d.Payload), len(payload))
	}
	p.Close()
	c.Pending = nil
	c.Close()
	r.checkHealthy(t, before)
}
