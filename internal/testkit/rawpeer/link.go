package rawpeer

import (
	"fmt"
	"slices"

	"qdrouter/amqp"
)

// A Link is one link of a Peer.
type Link struct {
	Peer    *Peer
	Channel uint16
	Session *Session
	Handle  uint32 // the local handle
	Role    amqp.Role
	Name    string
	Attach  *amqp.Attach // the router's attach
	Count   uint32       // delivery-count
	More    bool         // an incoming delivery is incomplete
}

// AttachLink sends an attach and takes the router's reply. It fills in the handle, and the name if that is empty.
func (p *Peer) AttachLink(channel uint16, a *amqp.Attach) *Link {
	p.T.Helper()
	s := p.Sessions[channel]
	a.Handle = s.NextHandle
	s.NextHandle++
	if a.Name == "" {
		a.Name = fmt.Sprintf("%p.%d.%d", p, channel, a.Handle)
	}
	l := &Link{Peer: p, Channel: channel, Session: s, Handle: a.Handle, Role: a.Role, Name: a.Name, Count: a.InitialDeliveryCount.V}
	p.Send(channel, a)
	f := p.Take("attach", func(f Frame) bool {
		b, ok := f.Body.(*amqp.Attach)
		return ok && b.Name == a.Name && b.Role != a.Role && f.Channel == channel
	})
	l.Attach = f.Body.(*amqp.Attach)
	if a.Role == amqp.RoleReceiver {
		l.Count = l.Attach.InitialDeliveryCount.V
	}
	s.Links[l.Attach.Handle] = l
	return l
}

// Sender attaches a link on channel 0 that sends to address.
func (p *Peer) Sender(address string) *Link {
	p.T.Helper()
	return p.AttachSender(0, &amqp.Attach{Target: &amqp.Target{Address: amqp.Some(address)}})
}

// AnonymousSender attaches a sending link without a target address, on channel 0.
func (p *Peer) AnonymousSender() *Link {
	p.T.Helper()
	return p.AttachSender(0, &amqp.Attach{Target: &amqp.Target{}})
}

// AttachSender is [Peer.AttachLink] for a sending link, with defaults for the source and the initial delivery count.
func (p *Peer) AttachSender(channel uint16, a *amqp.Attach) *Link {
	p.T.Helper()
	a.Role = amqp.RoleSender
	if a.Source == nil {
		a.Source = &amqp.Source{}
	}
	if !a.InitialDeliveryCount.Set {
		a.InitialDeliveryCount = amqp.Some(uint32(0))
	}
	return p.AttachLink(channel, a)
}

// Receiver attaches a link on channel 0 that receives from address, and grants credit unless that is 0.
func (p *Peer) Receiver(address string, credit uint32) *Link {
	p.T.Helper()
	return p.AttachReceiver(0, &amqp.Attach{Source: &amqp.Source{Address: amqp.Some(address)}}, credit)
}

// AttachReceiver is [Peer.AttachLink] for a receiving link. Unless credit is 0, it grants the credit and waits until the router has
// processed it.
func (p *Peer) AttachReceiver(channel uint16, a *amqp.Attach, credit uint32) *Link {
	p.T.Helper()
	a.Role = amqp.RoleReceiver
	if a.Target == nil {
		a.Target = &amqp.Target{}
	}
	l := p.AttachLink(channel, a)
	if credit > 0 {
		l.Flow(credit)
		p.Barrier()
	}
	return l
}

// Flow grants credit on a receiving link, or reports the state of a sending link.
func (l *Link) Flow(credit uint32) {
	l.FlowWith(amqp.Flow{LinkCredit: amqp.Some(credit)})
}

// FlowWith sends a flow after filling in its session fields, its handle and, if unset, its delivery count.
func (l *Link) FlowWith(f amqp.Flow) {
	l.Session.FillFlow(&f)
	f.Handle = amqp.Some(l.Handle)
	if !f.DeliveryCount.Set {
		f.DeliveryCount = amqp.Some(l.Count)
	}
	l.Peer.Send(l.Channel, &f)
}

// FillFlow fills in the session fields of a flow.
func (s *Session) FillFlow(f *amqp.Flow) {
	f.NextIncomingID = amqp.Some(s.NextIncoming)
	f.IncomingWindow = s.Window
	f.NextOutgoingID = s.NextOutgoing
	f.OutgoingWindow = 1 << 30
}

// EncodeTransfer encodes one transfer frame of the link, and counts it as sent.
func (l *Link) EncodeTransfer(t amqp.Transfer, payload []byte) []byte {
	t.Handle = l.Handle
	l.Session.NextOutgoing++
	return amqp.AppendTransferFrame(nil, l.Channel, &t, payload)
}

// NextDelivery returns the first transfer of a new delivery, with its id and tag.
func (l *Link) NextDelivery() amqp.Transfer {
	id := l.Session.NextDelivery
	l.Session.NextDelivery++
	l.Count++
	return amqp.Transfer{DeliveryID: amqp.Some(id), DeliveryTag: fmt.Appendf(nil, "t%d", id)}
}

// EncodeDelivery encodes a whole delivery as one frame.
func (l *Link) EncodeDelivery(payload []byte, settled bool) (b []byte, id uint32) {
	t := l.NextDelivery()
	t.Settled = amqp.Some(settled)
	return l.EncodeTransfer(t, payload), t.DeliveryID.V
}

// Send sends a message in one frame and returns its delivery id.
func (l *Link) Send(payload []byte, settled bool) uint32 {
	b, id := l.EncodeDelivery(payload, settled)
	l.Peer.Write(b)
	return id
}

// SendAll sends messages in one write and returns the delivery id of the first.
func (l *Link) SendAll(payloads [][]byte, settled bool) uint32 {
	first := l.Session.NextDelivery
	var all []byte
	for _, payload := range payloads {
		b, _ := l.EncodeDelivery(payload, settled)
		all = append(all, b...)
	}
	l.Peer.Write(all)
	return first
}

// EncodeParts encodes a delivery with one frame for each payload. If change is not nil, it may alter each transfer.
func (l *Link) EncodeParts(payloads [][]byte, change func(i int, t *amqp.Transfer)) (frames [][]byte, id uint32) {
	first := l.NextDelivery()
	for i, payload := range payloads {
		var t amqp.Transfer
		if i == 0 {
			t = first
		}
		t.More = i < len(payloads)-1
		if change != nil {
			change(i, &t)
		}
		frames = append(frames, l.EncodeTransfer(t, payload))
	}
	return frames, first.DeliveryID.V
}

// Split cuts b into pieces of n bytes.
func Split(b []byte, n int) [][]byte { return slices.Collect(slices.Chunk(b, n)) }

// IsFlow reports whether f is a flow of this link.
func (l *Link) IsFlow(f Frame) bool {
	fl, ok := f.Body.(*amqp.Flow)
	return ok && f.Channel == l.Channel && fl.Handle.Set && fl.Handle.V == l.Attach.Handle
}

// CreditOf returns the credit that remains from a flow, after subtracting the deliveries sent since.
func (l *Link) CreditOf(f *amqp.Flow) int {
	return int(int32(f.DeliveryCount.V + f.LinkCredit.V - l.Count))
}

// AwaitCredit takes flows until a sending link has exactly n credit. More credit fails the test.
func (l *Link) AwaitCredit(n int) *amqp.Flow {
	l.Peer.T.Helper()
	var seen []int
	for {
		f := l.Peer.Take(fmt.Sprintf("a flow with %d credit left, after %v", n, seen), l.IsFlow).Body.(*amqp.Flow)
		got := l.CreditOf(f)
		if got == n {
			return f
		}
		if got > n {
			l.Peer.T.Fatalf("%d credit, want %d", got, n)
		}
		seen = append(seen, got)
	}
}

// A Delivery is a delivery that the peer received.
type Delivery struct {
	amqp.Transfer // its first frame
	Frames        int
	Payload       []byte
	WasSettled    bool
	WasAborted    bool
	States        []amqp.Raw // the delivery states that its frames carried
}

// ID returns the delivery id.
func (d *Delivery) ID() uint32 { return d.DeliveryID.V }

// Body returns the message's body as text.
func (d *Delivery) Body() string {
	m, err := amqp.DecodeMessage(d.Payload)
	if err != nil {
		return fmt.Sprintf("no message: %v: %x", err, d.Payload)
	}
	switch b := m.Body.(type) {
	case string:
		return b
	case []byte:
		return string(b)
	}
	return fmt.Sprintf("%v", m.Body)
}

// Receive takes all frames of the link's next delivery.
func (l *Link) Receive() *Delivery {
	l.Peer.T.Helper()
	d := &Delivery{}
	for {
		f := l.NextTransfer()
		t := f.Body.(*amqp.Transfer)
		if d.Frames == 0 {
			d.Transfer = *t
		}
		d.Frames++
		d.Payload = append(d.Payload, f.Payload...)
		d.WasSettled = d.WasSettled || t.Settled.V
		d.WasAborted = t.Aborted
		if t.State != nil {
			d.States = append(d.States, t.State)
		}
		if !t.More || t.Aborted {
			return d
		}
	}
}

// NextTransfer takes the link's next transfer frame.
func (l *Link) NextTransfer() Frame {
	l.Peer.T.Helper()
	return l.Peer.Take("transfer", l.IsTransfer)
}

// IsTransfer reports whether f is a transfer of this link.
func (l *Link) IsTransfer(f Frame) bool {
	t, ok := f.Body.(*amqp.Transfer)
	return ok && f.Channel == l.Channel && t.Handle == l.Attach.Handle
}

// ReceiveBodies takes n deliveries and returns their bodies as text.
func (l *Link) ReceiveBodies(n int) []string {
	l.Peer.T.Helper()
	list := make([]string, n)
	for i := range list {
		list[i] = l.Receive().Body()
	}
	return list
}

// PendingTransfers returns the number of the link's transfer frames that have been read but not taken.
func (l *Link) PendingTransfers() int {
	n := 0
	for _, f := range l.Peer.Pending {
		if l.IsTransfer(f) {
			n++
		}
	}
	return n
}

// Dispose sends a disposition for the deliveries first to last of the link's session.
func (l *Link) Dispose(first, last uint32, settled bool, state amqp.Raw) {
	d := &amqp.Disposition{Role: l.Role, First: first, Settled: settled, State: state}
	if last != first {
		d.Last = amqp.Some(last)
	}
	l.Peer.Send(l.Channel, d)
}

// Settle settles a received delivery.
func (l *Link) Settle(d *Delivery, state amqp.Raw) {
	l.Dispose(d.ID(), d.ID(), true, state)
}

// Detach detaches the link and takes the router's reply.
func (l *Link) Detach(closed bool) *amqp.Detach {
	l.Peer.T.Helper()
	l.Peer.Send(l.Channel, &amqp.Detach{Handle: l.Handle, Closed: closed})
	return l.TakeDetach()
}

// TakeDetach takes the router's detach of the link.
func (l *Link) TakeDetach() *amqp.Detach {
	l.Peer.T.Helper()
	return l.Peer.Take("detach", func(f Frame) bool {
		d, ok := f.Body.(*amqp.Detach)
		return ok && f.Channel == l.Channel && d.Handle == l.Attach.Handle
	}).Body.(*amqp.Detach)
}

// ExpectRefusal takes the detach that follows a refused attach, checks its error and replies to it.
func (l *Link) ExpectRefusal(condition amqp.Symbol, description string) {
	l.Peer.T.Helper()
	d := l.TakeDetach()
	if !d.Closed || d.Error == nil || d.Error.Condition != condition || d.Error.Description != description {
		l.Peer.T.Fatalf("detach closed=%t with %v, want closed with %s %q", d.Closed, d.Error, condition, description)
	}
	l.Peer.Send(l.Channel, &amqp.Detach{Handle: l.Handle, Closed: true})
}

// NextFlow takes the link's next flow.
func (l *Link) NextFlow() *amqp.Flow {
	l.Peer.T.Helper()
	return l.Peer.Take("flow of the link", l.IsFlow).Body.(*amqp.Flow)
}

// LatestFlow returns the newest flow of a sending link and the credit that remains. f is the previous result, or nil. It
// waits for a flow if f has no credit left, and answers a drain.
func (l *Link) LatestFlow(f *amqp.Flow) (*amqp.Flow, int) {
	if f != nil && l.CreditOf(f) > 0 {
		if i := slices.IndexFunc(l.Peer.Pending, l.IsFlow); i < 0 {
			return f, l.CreditOf(f)
		}
	}
	for f = l.NextFlow(); slices.ContainsFunc(l.Peer.Pending, l.IsFlow); {
		f = l.NextFlow()
	}
	if n := l.CreditOf(f); f.Drain && n > 0 {
		l.Count += uint32(n)
		l.Flow(0)
		return f, 0
	}
	return f, l.CreditOf(f)
}
