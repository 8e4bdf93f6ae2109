package protocol

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/router"
)

// A receiverGroup is a set of receivers of one address, each on its own connection.
type receiverGroup struct {
	peers []*rawpeer.Peer
	links []*rawpeer.Link
}

func (r *rawRouter) receiverGroup(t *testing.T, address string, credits ...uint32) *receiverGroup {
	t.Helper()
	f := &receiverGroup{}
	for _, credit := range credits {
		p := r.session(t)
		f.peers = append(f.peers, p)
		f.links = append(f.links, p.Receiver(address, credit))
	}
	return f
}

// counts waits until all messages are delivered, and returns the number of transfers at each receiver.
func (f *receiverGroup) counts(t *testing.T, r *rawRouter, senders ...*rawpeer.Peer) []int {
	t.Helper()
	r.flush(t, append(senders, f.peers...)...)
	n := make([]int, len(f.links))
	for i, l := range f.links {
		n[i] = l.PendingTransfers()
	}
	return n
}

func (f *receiverGroup) close() {
	for _, p := range f.peers {
		p.Pending = nil
		p.Close()
	}
}

// RT F26: under light load, balanced is round-robin.
func TestF26OneAtATime(t *testing.T) {
	for _, settled := range []bool{false, true} {
		t.Run(fmt.Sprint("settled ", settled), func(t *testing.T) {
			r := startRouter(t)
			before := r.counts()
			f := r.receiverGroup(t, "q", 100, 100, 100)
			p := r.session(t)
			l := p.Sender("q")
			l.AwaitCredit(250)
			got := make([]int, 3)
			for range 9 {
				id := l.Send(rawpeer.Message("x"), settled)
				i := slices.Index(f.counts(t, r, p), 1)
				if i < 0 {
					t.Fatal("no receiver got the message")
				}
				got[i]++
				d := f.links[i].Receive()
				if !settled {
					f.links[i].Settle(d, amqp.StateAccepted)
					p.Outcomes(id)
				}
			}
			if !slices.Equal(got, []int{3, 3, 3}) {
				t.Errorf("shares %v, want 3 each", got)
			}
			f.close()
			p.Close()
			r.checkHealthy(t, before)
		})
	}
}

// RT F26a: a burst that arrives in one read is distributed in runs.
func TestF26aBursts(t *testing.T) {
	tests := []struct {
		messages, receivers int
		want, spread, run   int // each receiver's share, its tolerance, and the longest run
	}{
		{9, 3, 3, 0, 1},
		{12, 3, 4, 0, 1},
		{24, 3, 8, 2, 2},
		{400, 4, 100, 25, 25},
		{400, 2, 200, 32, 32},
		{1000, 4, 250, 32, 32},
	}
	for _, tt := range tests {
		for _, settled := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d over %d, settled %t", tt.messages, tt.receivers, settled), func(t *testing.T) {
				r := startRouter(t, withCapacity(2000))
				before := r.counts()
				f := r.receiverGroup(t, "q", slices.Repeat([]uint32{2000}, tt.receivers)...)
				p := r.pipe(t) // one write is one read
				p.Open()
				p.Begin(0)
				l := p.Sender("q")
				l.AwaitCredit(2000)
				l.SendAll(rawpeer.Numbered(tt.messages), settled)
				got := f.counts(t, r, p)
				sum := 0
				for i, n := range got {
					sum += n
					if n < tt.want-tt.spread || n > tt.want+tt.spread {
						t.Errorf("shares %v, want %d each, give or take %d", got, tt.want, tt.spread)
					}
					longest, run, last := 0, 0, -2
					for range n {
						var x int
						if _, err := fmt.Sscan(f.links[i].Receive().Body(), &x); err != nil {
							t.Fatal(err)
						}
						if x <= last {
							t.Errorf("receiver %d got %d after %d", i, x, last)
						}
						if x != last+1 {
							run = 0
						}
						run++
						longest = max(longest, run)
						last = x
					}
					if longest > tt.run {
						t.Errorf("receiver %d got %d in a row, want at most %d", i, longest, tt.run)
					}
				}
				if sum != tt.messages {
					t.Errorf("%d arrived of %d", sum, tt.messages)
				}
				f.close()
				p.Close()
				r.checkHealthy(t, before)
			})
		}
	}
}

// RT F26a: a run ends where the chosen link has no credit left or reaches its capacity.
func TestF26aRunsStopAtCredit(t *testing.T) {
	r := startRouter(t, withCapacity(400))
	f := r.receiverGroup(t, "q", 5, 1000)
	p := r.pipe(t)
	p.Open()
	p.Begin(0)
	l := p.Sender("q")
	l.AwaitCredit(400)
	l.SendAll(rawpeer.Numbered(8), false) // runs of one
	if got := f.counts(t, r, p); !slices.Equal(got, []int{4, 4}) {
		t.Errorf("shares %v, want 4 and 4", got)
	}
	l.SendAll(rawpeer.Numbered(256), false) // runs of 32, but there is credit for one only
	got := f.counts(t, r, p)
	if got[0] != 5 {
		t.Errorf("shares %v, want the 5 that the first has credit for", got)
	}
	// The rest of the first receiver's messages are queued. It gets less than one run more than its share.
	if waits := 264 - got[0] - got[1]; waits > 132 {
		t.Errorf("%d messages are queued for the receiver without credit, want at most 132", waits)
	}
}

// RT F21: the least loaded receiver is chosen, counting its unsettled and its queued deliveries.
func TestF21LeastLoaded(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	f := r.receiverGroup(t, "q", 100, 100, 0)
	p := r.session(t)
	l := p.Sender("q")
	l.AwaitCredit(250)
	send := func() []int {
		l.Send(rawpeer.Message("x"), false)
		return f.counts(t, r, p)
	}
	for range 3 {
		send()
	}
	if got := f.counts(t, r, p); !slices.Equal(got, []int{1, 1, 0}) {
		t.Fatalf("shares %v, want 1 each, one of them queued", got)
	}
	// The first receiver settles, and so is the least loaded twice.
	f.links[0].Settle(f.links[0].Receive(), amqp.StateAccepted)
	if d := p.TakeDisposition("the outcome"); !d.Settled {
		t.Errorf("got %+v", d)
	}
	if got := send(); !slices.Equal(got, []int{1, 1, 0}) {
		t.Errorf("shares %v, want the message at the first", got)
	}
	for range 3 {
		send()
	}
	if got := f.counts(t, r, p); !slices.Equal(got, []int{2, 2, 0}) {
		t.Errorf("shares %v, want 2 each, two of them queued", got)
	}
	f.links[2].Flow(10)
	if got := f.counts(t, r, p); !slices.Equal(got, []int{2, 2, 2}) {
		t.Errorf("shares %v, want 2 each", got)
	}
	f.close()
	p.Close()
	r.checkHealthy(t, before)
}

// RT F24: backlog beyond the capacity never causes a release.
func TestF24Backlog(t *testing.T) {
	r := startRouter(t, withCapacity(5))
	before := r.counts()
	f := r.receiverGroup(t, "q", 3, 100)
	p := r.session(t)
	var links []*rawpeer.Link
	for range 6 {
		l := p.Sender("q")
		l.AwaitCredit(5)
		links = append(links, l)
	}
	for _, l := range links {
		l.SendAll(rawpeer.Numbered(5), false)
	}
	if got := f.counts(t, r, p); got[0] != 3 || got[1] < 12 || got[1] > 18 {
		t.Errorf("shares %v of 30, want 3 with credit, and about half", got)
	}
	r.expectQuiet(t, p)
	f.links[0].Flow(100)
	if got := f.counts(t, r, p); got[0]+got[1] != 30 {
		t.Errorf("shares %v, want 30 in all", got)
	}
	f.close()
	p.DiscardFlows()
	p.Pending = nil
	p.Close()
	r.checkHealthy(t, before)
}

// RT F28, F29: closest is round-robin, regardless of the receivers' credit.
func TestF28Closest(t *testing.T) {
	t.Run("receivers", func(t *testing.T) {
		r := startRouter(t, withDistributions(router.Balanced))
		before := r.counts()
		f := r.receiverGroup(t, "closest/q", 100, 0, 100)
		p := r.session(t)
		l := p.Sender("closest/q")
		l.AwaitCredit(250)
		l.SendAll(rawpeer.Numbered(9), false)
		if got := f.counts(t, r, p); !slices.Equal(got, []int{3, 0, 3}) {
			t.Errorf("shares %v, want 3 for each with credit", got)
		}
		f.links[1].Flow(100)
		if got := f.counts(t, r, p); !slices.Equal(got, []int{3, 3, 3}) {
			t.Errorf("shares %v, want 3 each", got)
		}
		for range 6 { // one at a time, none settled
			l.Send(rawpeer.Message("x"), true)
			r.flush(t, p)
		}
		if got := f.counts(t, r, p); !slices.Equal(got, []int{5, 5, 5}) {
			t.Errorf("shares %v, want 5 each", got)
		}
		f.close()
		p.Pending = nil
		p.Close()
		r.checkHealthy(t, before)
	})
	t.Run("subscribers come first", func(t *testing.T) {
		r := startRouter(t, withDistributions(router.Balanced))
		before := r.counts()
		var got [2]int
		var cancels []func()
		for i := range got {
			cancels = append(cancels, r.Subscribe("closest/q", false, func(q *router.Request) {
				got[i]++ // runs in the only sender's reader goroutine
				q.Settle(amqp.StateAccepted)
			}))
		}
		f := r.receiverGroup(t, "closest/q", 100)
		p := r.session(t)
		l := p.Sender("closest/q")
		l.AwaitCredit(250)
		p.CountOutcomes(l.SendAll(rawpeer.Numbered(10), false), 10)
		if shares := f.counts(t, r, p); got != [2]int{5, 5} || shares[0] != 0 {
			t.Errorf("subscribers got %v, receivers %v, want 5 each and none", got, shares)
		}
		for _, cancel := range cancels {
			cancel()
		}
		l.Send(rawpeer.Message("x"), false)
		if shares := f.counts(t, r, p); shares[0] != 1 {
			t.Errorf("receivers got %v without subscribers, want one", shares)
		}
		f.close()
		p.Pending = nil
		p.Close()
		r.checkHealthy(t, before)
	})
}

// RT F31, F51: multicast gives each consumer one copy, the sender's own included.
func TestF31Multicast(t *testing.T) {
	for _, settled := range []bool{false, true} {
		t.Run(fmt.Sprint("settled ", settled), func(t *testing.T) {
			r := startRouter(t, withDistributions(router.Balanced))
			before := r.counts()
			f := r.receiverGroup(t, "multicast/q", 100, 100)
			second := f.peers[1].Receiver("multicast/q", 100) // on a connection that already has a receiver
			p := r.session(t)
			own := p.Receiver("multicast/q", 100)
			l := p.Sender("multicast/q")
			l.AwaitCredit(250)
			first := l.SendAll(rawpeer.Numbered(20), settled)
			all := append([]*rawpeer.Link{second, own}, f.links...)
			for i, in := range all {
				for n := range 20 {
					d := in.Receive()
					if d.Body() != fmt.Sprint(n) || d.WasSettled != settled {
						t.Errorf("receiver %d got %q, settled %t", i, d.Body(), d.WasSettled)
					}
					if !settled {
						in.Settle(d, amqp.StateAccepted)
					}
				}
			}
			if !settled {
				if got := p.CountOutcomes(first, 20); got["accepted"] != 20 {
					t.Errorf("outcomes %v", got)
				}
			}
			l.AwaitCredit(250)
			r.expectQuiet(t, append(f.peers, p)...)
			f.close()
			p.Close()
			r.checkHealthy(t, before)
		})
	}
}

// RT F36, F37: a multicast's outcome is the strongest outcome of its copies, without their details.
func TestF36MulticastOutcome(t *testing.T) {
	detailed := amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{Condition: "test:refused", Description: "not today"}))
	undeliverable := amqp.Raw(amqp.AppendModified(nil, false, true, amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("k"), Value: "v"}})))
	declared := amqp.Raw(append([]byte{0x00, 0x53, 0x33, 0xc0, 4, 1}, 0xa0, 1, 7))
	received := amqp.Raw(amqp.AppendReceived(nil, amqp.Received{SectionNumber: 3, SectionOffset: 77}))
	a, rel := amqp.StateAccepted, amqp.StateReleased
	tests := []struct {
		states []amqp.Raw
		want   string
	}{
		{[]amqp.Raw{a, a, a}, "accepted"},
		{[]amqp.Raw{rel, rel, rel}, "released"},
		{[]amqp.Raw{a, rel, rel}, "accepted"},
		{[]amqp.Raw{a, undeliverable, rel}, "accepted"},
		{[]amqp.Raw{rel, undeliverable, rel}, modifiedFailed},
		{[]amqp.Raw{a, detailed, undeliverable}, "rejected"},
		{[]amqp.Raw{detailed, detailed, detailed}, "rejected"},
		{[]amqp.Raw{rel, declared, rel}, "rejected"},
		{[]amqp.Raw{nil, nil, nil}, "none"},
		{[]amqp.Raw{nil, a, nil}, "accepted"},
		{[]amqp.Raw{received, rel, received}, "released"},
	}
	r := startRouter(t, withDistributions(router.Balanced))
	before := r.counts()
	f := r.receiverGroup(t, "multicast/q", 1000, 1000, 1000)
	p := r.session(t)
	l := p.Sender("multicast/q")
	l.AwaitCredit(250)
	allPeers := append([]*rawpeer.Peer{p}, f.peers...)
	for _, tt := range tests {
		var names []string
		for _, s := range tt.states {
			names = append(names, strings.Fields(rawpeer.StateText(s))[0])
		}
		name := strings.Join(names, " ")
		t.Run(name+", settled", func(t *testing.T) {
			id := l.Send(rawpeer.Message("x"), false)
			for i, s := range tt.states {
				r.expectQuiet(t, allPeers[0]) // no outcome before the last copy has one
				f.links[i].Settle(f.links[i].Receive(), s)
				f.peers[i].Barrier()
			}
			if got := p.Outcomes(id)[id]; got != tt.want {
				t.Errorf("outcome %s, want %s", got, tt.want)
			}
			l.AwaitCredit(250)
			r.expectQuiet(t, allPeers...)
		})
		if tt.want == "none" || tt.states[0] != nil && rawpeer.StateText(tt.states[0]) == rawpeer.StateText(received) {
			continue // these outcomes are only sent with the settlement
		}
		t.Run(name+", decided and later settled", func(t *testing.T) {
			id := l.Send(rawpeer.Message("x"), false)
			var d []*rawpeer.Delivery
			for i, s := range tt.states {
				d = append(d, f.links[i].Receive())
				f.links[i].Dispose(d[i].ID(), d[i].ID(), false, s)
				f.peers[i].Barrier()
			}
			if tt.states[0] != nil {
				if got := rawpeer.Take[*amqp.Disposition](p); got.Settled || got.First != id || rawpeer.StateText(got.State) != tt.want {
					t.Errorf("got %+v %s, want %s unsettled", got, rawpeer.StateText(got.State), tt.want)
				}
			}
			for i := range tt.states {
				r.expectQuiet(t, allPeers...)
				f.links[i].Settle(d[i], tt.states[i])
				f.peers[i].Barrier()
			}
			if got := p.Outcomes(id)[id]; got != tt.want {
				t.Errorf("outcome %s, want %s", got, tt.want)
			}
			l.AwaitCredit(250)
			r.expectQuiet(t, allPeers...)
		})
	}
	r.log.wait(t, "ROUTER_CORE (warning)", "Transactions are not supported for multicast messages") // F37
	f.close()
	p.Close()
	r.checkHealthy(t, before)
}

// RT F39: when a receiver leaves, its unsent copies count as released and its unsettled copies as modified.
func TestF39MulticastReceiverLeaves(t *testing.T) {
	tests := []struct {
		name   string
		credit uint32 // credit of the receiver that leaves
		settle amqp.Raw
		stays  amqp.Raw // outcome from the receiver that stays
		want   string
	}{
		{"not sent, the other accepts", 0, nil, amqp.StateAccepted, "accepted"},
		{"not sent, the other releases", 0, nil, amqp.StateReleased, "released"},
		{"sent, the other accepts", 10, nil, amqp.StateAccepted, "accepted"},
		{"sent, the other releases", 10, nil, amqp.StateReleased, modifiedFailed},
		{"sent and rejected, the other accepts", 10, stateRejected, amqp.StateAccepted, "rejected"},
	}
	leave := map[string]func(t *testing.T, p *rawpeer.Peer, l *rawpeer.Link){
		"detach": func(_ *testing.T, _ *rawpeer.Peer, l *rawpeer.Link) { l.Detach(true) },
		"end": func(_ *testing.T, p *rawpeer.Peer, _ *rawpeer.Link) {
			p.Send(0, &amqp.End{})
			rawpeer.Take[*amqp.End](p)
		},
		"close": func(_ *testing.T, p *rawpeer.Peer, _ *rawpeer.Link) { p.Close() },
		"drop":  func(_ *testing.T, p *rawpeer.Peer, _ *rawpeer.Link) { p.Conn.Close() },
	}
	for _, tt := range tests {
		for how, leave := range leave {
			t.Run(tt.name+", "+how, func(t *testing.T) {
				r := startRouter(t, withDistributions(router.Balanced))
				before := r.counts()
				f := r.receiverGroup(t, "multicast/q", tt.credit, 10)
				p := r.session(t)
				l := p.Sender("multicast/q")
				l.AwaitCredit(250)
				id := l.Send(rawpeer.Message("x"), false)
				r.flush(t, append(f.peers, p)...)
				if tt.credit > 0 {
					d := f.links[0].Receive()
					if tt.settle != nil {
						f.links[0].Settle(d, tt.settle)
						f.peers[0].Barrier()
					}
				}
				leave(t, f.peers[0], f.links[0])
				f.links[1].Settle(f.links[1].Receive(), tt.stays)
				if got := p.Outcomes(id)[id]; got != tt.want {
					t.Errorf("outcome %s, want %s", got, tt.want)
				}
				l.AwaitCredit(250)
				// The remaining receiver still works.
				id = l.Send(rawpeer.Message("y"), false)
				f.links[1].Settle(f.links[1].Receive(), amqp.StateAccepted)
				if got := p.Outcomes(id)[id]; got != "accepted" {
					t.Errorf("then outcome %s", got)
				}
				f.peers[1].Close()
				if how == "detach" || how == "end" {
					f.peers[0].Pending = nil
					f.peers[0].Close()
				}
				p.Close()
				r.checkHealthy(t, before)
			})
		}
	}
}

// RT F40: when a sender leaves, the copies of its messages are settled as modified.
func TestF40MulticastSenderLeaves(t *testing.T) {
	for _, how := range []string{"detach", "end", "close", "drop"} {
		t.Run(how, func(t *testing.T) {
			r := startRouter(t, withDistributions(router.Balanced))
			before := r.counts()
			f := r.receiverGroup(t, "multicast/q", 10, 10, 0)
			p := r.session(t)
			l := p.Sender("multicast/q")
			l.AwaitCredit(250)
			l.Send(rawpeer.Message("x"), false)
			kept := f.links[0].Receive()
			gone := f.links[1].Receive()
			f.links[1].Settle(gone, amqp.StateAccepted) // settled, so it gets no further disposition
			f.peers[1].Barrier()
			switch how {
			case "detach":
				l.Detach(true)
				p.Close()
			case "end":
				p.Send(0, &amqp.End{})
				rawpeer.Take[*amqp.End](p)
				p.Close()
			case "close":
				p.Close()
			case "drop":
				p.Conn.Close()
			}
			d := rawpeer.Take[*amqp.Disposition](f.peers[0])
			if d.Role != amqp.RoleSender || !d.Settled || d.First != kept.ID() || rawpeer.StateText(d.State) != modifiedFailed {
				t.Errorf("got %+v %s, want settled, modified", d, rawpeer.StateText(d.State))
			}
			// The copy that is waiting for credit is sent settled, or not at all.
			f.links[2].Flow(10)
			r.flush(t, f.peers...)
			if n := f.links[2].PendingTransfers(); n > 0 {
				if d := f.links[2].Receive(); !d.WasSettled {
					t.Errorf("the third receiver got %+v, want it settled", d)
				}
			}
			r.expectQuiet(t, f.peers...)
			for _, in := range f.links {
				if i := r.link(t, in.Name); i.Unsettled != 0 || i.Undelivered != 0 {
					t.Errorf("%d unsettled, %d undelivered", i.Unsettled, i.Undelivered)
				}
			}
			f.close()
			r.checkHealthy(t, before)
		})
	}
}

// RT F38: the sender's own state goes to all receivers.
func TestF38MulticastSenderState(t *testing.T) {
	r := startRouter(t, withDistributions(router.Balanced))
	f := r.receiverGroup(t, "multicast/q", 10, 10, 0)
	p := r.session(t)
	l := p.Sender("multicast/q")
	l.AwaitCredit(250)
	custom := amqp.Raw(amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(0x1234), Value: amqp.List{"of the sender"}}))
	tr := l.NextDelivery()
	tr.State = custom
	p.Write(l.EncodeTransfer(tr, rawpeer.Message("x")))
	f.links[2].Flow(1)
	for i, in := range f.links {
		d := in.Receive()
		if len(d.States) != 1 || rawpeer.StateText(d.States[0]) != rawpeer.StateText(custom) {
			t.Errorf("receiver %d: states %x, want %x", i, d.States, custom)
		}
	}
	l.Dispose(tr.DeliveryID.V, tr.DeliveryID.V, true, amqp.StateReleased)
	for i, q := range f.peers {
		if d := rawpeer.Take[*amqp.Disposition](q); !d.Settled || d.Role != amqp.RoleSender || rawpeer.StateText(d.State) != "released" {
			t.Errorf("receiver %d: %+v %s, want released", i, d, rawpeer.StateText(d.State))
		}
	}
	l.AwaitCredit(250)
	r.expectQuiet(t, append(f.peers, p)...)
}

// RT F65, F93: a receiver without credit blocks neither the other receivers nor the sender of presettled messages.
func TestF31MulticastWithOneStalled(t *testing.T) {
	r := startRouter(t, withDistributions(router.Balanced), withCapacity(10))
	before := r.counts()
	f := r.receiverGroup(t, "multicast/q", 0, 1000, 1000)
	p := r.session(t)
	l := p.Sender("multicast/q")
	l.AwaitCredit(10)
	for i := range 30 {
		l.SendAll(rawpeer.Numbered(10), true)
		for n, in := range f.links[1:] {
			if got := in.ReceiveBodies(10); !slices.Equal(got, rawpeer.Numbers(0, 10)) {
				t.Fatalf("round %d: receiver %d got %q", i, n+1, got)
			}
		}
		l.AwaitCredit(10)
	}
	r.flush(t, append(f.peers, p)...)
	f.links[0].Flow(1000)
	counts := f.counts(t, r, p)
	if counts[0] > 11 || counts[0] == 0 {
		t.Errorf("the stalled receiver got %d, want no more than its capacity and one", counts[0])
	}
	dropped := r.link(t, f.links[0].Name).DroppedPresettled
	if dropped+uint64(counts[0]) != 300 {
		t.Errorf("%d dropped and %d delivered, want 300 together", dropped, counts[0])
	}
	f.close()
	p.Pending = nil
	p.Close()
	r.checkHealthy(t, before)
}

// RT F5, F6, F12: the best matching configuration determines an address's distribution.
func TestF12BestMatch(t *testing.T) {
	r := startRouter(t, func(c *rawConfig) {
		for pattern, d := range map[string]router.Distribution{
			"a.b.c.d": router.Closest, "#.b.c.d": router.Multicast, "a/*/#/d": router.Closest,
			"*/b/c/d": router.Multicast, "a.x.d": router.Closest, "a.*.d": router.Multicast,
		} {
			c.addresses = append(c.addresses, router.AddressConfig{Pattern: pattern, Distribution: d, Priority: -1})
		}
	})
	p := r.session(t)
	want := map[string]router.Distribution{
		"a.b.c.d": router.Closest, "b.c.d": router.Multicast, "f.a.b.c.d": router.Multicast, "a.c.d": router.Multicast,
		"a/c/c/d": router.Closest, "a/x/z/z/d": router.Closest, "a/x/d": router.Closest, "a.x.e": router.Balanced,
		"m.b.c.d": router.Multicast,
	}
	for address := range want {
		p.Receiver(address, 1)
	}
	got := map[string]router.Distribution{}
	for _, a := range r.Addresses() {
		if _, ok := want[a.Key[2:]]; ok && strings.HasPrefix(a.Key, "M0") {
			got[a.Key[2:]] = a.Distribution
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("distributions %v, want %v", got, want)
	}
}
