package amqp

import (
	"encoding/binary"
	"slices"
	"sync/atomic"
)

// Link is one link of a session, attached by either end (AMQP 1.0 part 2 §2.6).
type Link struct {
	Session *Session
	Name    string
	Role    Role // ours: RoleReceiver means that the peer sends
	Owner   any  // the owner's own half

	// TellAnswer has RemoteDetach called also for a detach that answers ours.
	TellAnswer bool

	// Revocable says that the owner revokes credit. The peer may then drain credit that it no longer has, and its
	// delivery-count is still right.
	Revocable bool

	handle, remoteHandle uint32
	localAttached        bool
	remoteAttached       bool
	remoteDetached       bool
	octets               int  // its part of Session.octets
	flowDue              bool // in Session.flowLinks, or to be put there by Attach
	localDetached        atomic.Bool

	// Receiving half. received is delivery-count; the reader writes it, flows tell it.
	// creditLimit is the delivery-count at which the peer must stop: only their difference,
	// link-credit, is on the wire, so a flow that tells a stale delivery-count is still right.
	received    atomic.Uint32
	creditLimit atomic.Uint32
	told        atomic.Uint32 // the most credit that a flow has told; written under the lock
	Draining    bool          // the drain flag of our flows
	Choked      bool          // our flows tell no credit, though the peer may use what it has been told of
	echo        bool          // our next flow asks for one of the peer
	inProgress  bool          // the reader is within a delivery of several frames
	inSettled   bool
	inID        Serial

	// Sending half.
	deliveryCount Serial
	credit        uint32      // all 32 bits are used: peers without a limit say 2^32-1
	Available     Opt[uint32] // deliveries that wait for credit, as our flows tell; the owner keeps it
	Drain         bool        // the peer's last word on drain
	outID         Serial      // of the delivery in progress
}

// Attached reports whether both ends are attached and neither has detached.
func (l *Link) Attached() bool {
	return l.localAttached && l.remoteAttached && !l.remoteDetached && !l.localDetached.Load()
}

// RemoteDetached reports whether the peer has detached.
func (l *Link) RemoteDetached() bool { return l.remoteDetached }

// LocalDetached reports whether we have detached.
func (l *Link) LocalDetached() bool { return l.localDetached.Load() }

// Handle returns our handle.
func (l *Link) Handle() uint32 { return l.handle }

func (s *Session) newHandle() uint32 {
	if n := len(s.free); n > 0 {
		h := s.free[n-1]
		s.free = s.free[:n-1]
		return h
	}
	s.handles++
	return s.handles - 1
}

func (c *Conn) inAttach(channel uint16, a *Attach) *Error {
	s, skip, err := c.session(channel)
	if err != nil || skip {
		return err
	}
	c.h.Flush()
	c.h.Lock()
	defer c.h.Unlock()
	if max := c.cfg.HandleMax; max != 0 && a.Handle > max { // part 2 §2.7.2
		return errorf(ErrCondFramingError, "handle %d is above handle-max %d", a.Handle, max)
	}
	if s.byRemote.get(a.Handle) != nil { // CFG R22
		return errorf(ErrCondHandleInUse, "handle in use: %d", a.Handle)
	}
	name := linkName{a.Name, !a.Role}
	l := s.names[name]
	switch {
	case l == nil || l.remoteDetached: // the peer is done with the old one, if we are not yet
		l = &Link{Session: s, Name: a.Name, Role: !a.Role, deliveryCount: Serial(c.cfg.FirstDeliveryCount)}
		if s.names == nil {
			s.names = make(map[linkName]*Link)
		}
		s.names[name] = l
	case l.remoteAttached: // CFG R21
		return errorf(ErrCondInvalidField, "link name already attached: %s", a.Name)
	}
	l.remoteAttached = true
	l.remoteHandle = a.Handle
	if l.Role == RoleReceiver {
		l.received.Store(a.InitialDeliveryCount.V)
		l.creditLimit.Store(a.InitialDeliveryCount.V + l.creditLimit.Load())
	}
	s.byRemote.put(a.Handle, l)
	l.octets = attachOctets(a)
	s.octets += l.octets
	c.Kept += l.octets
	if l.localDetached.Load() {
		return nil
	}
	return c.h.RemoteAttach(l, a)
}

// recordOctets is what a session takes, and a link that says nothing long.
const recordOctets = 1 << 10

// attachOctets estimates the memory of a link that a peer has attached. Who has to ask others for an answer
// keeps all of the attach until then.
func attachOctets(a *Attach) int {
	n := recordOctets + len(a.Name) + len(a.Unsettled) + len(a.Properties)
	if s := a.Source; s != nil {
		n += len(s.Address.V) + len(s.DynamicNodeProperties) + len(s.Filter)
	}
	if t := a.Target; t != nil {
		n += len(t.Address.V) + len(t.DynamicNodeProperties)
	}
	return n
}

// KeepCopies adds n times the link's estimated memory to Conn.Kept until the peer detaches it. It is for an owner that
// creates further links on its behalf.
func (l *Link) KeepCopies(n int) {
	if l.remoteDetached || l.Session.Ended() {
		return
	}
	more := n * l.octets
	l.octets += more
	l.Session.octets += more
	l.Session.Conn.Kept += more
}

// NewLink prepares a link that this end attaches first.
func (s *Session) NewLink(name string, role Role) *Link {
	l := &Link{Session: s, Name: name, Role: role, deliveryCount: Serial(s.Conn.cfg.FirstDeliveryCount)}
	if s.names == nil {
		s.names = make(map[linkName]*Link)
	}
	s.names[linkName{name, role}] = l
	return l
}

// Attach sends our attach: the answer to the peer's, or the first. Name, handle, role and
// initial delivery count are filled in. It does nothing when the session is over.
func (l *Link) Attach(a *Attach) {
	s := l.Session
	if s.Ended() {
		return
	}
	s.keepOrder()
	l.handle = s.newHandle()
	l.localAttached = true
	s.byLocal.put(l.handle, l)
	a.Name, a.Handle, a.Role = l.Name, l.handle, l.Role
	if l.Role == RoleSender {
		a.InitialDeliveryCount = Some(uint32(l.deliveryCount))
	}
	s.Conn.send(s.channel, a)
	if l.localDetached.Load() { // by overrun, when there was no link to detach yet
		l.sendDetach(true, errNoCredit())
		return
	}
	if l.flowDue {
		l.flowDue = false
		l.FlowDue()
	}
}

// Detach sends our detach. When the peer has sent its own the link is forgotten.
func (l *Link) Detach(closed bool, err *Error) {
	s := l.Session
	if l.localDetached.Load() || !l.localAttached || s.Ended() {
		return
	}
	s.Conn.Prepare()
	l.localDetached.Store(true)
	l.sendDetach(closed, err)
}

func (l *Link) sendDetach(closed bool, err *Error) {
	l.Session.Conn.send(l.Session.channel, &Detach{Handle: l.handle, Closed: closed, Error: err})
	if l.remoteDetached {
		l.forget()
	}
}

// forget frees what the link's names stood for at our end.
func (l *Link) forget() {
	s := l.Session
	s.byLocal.del(l.handle)
	s.free = append(s.free, l.handle)
	if name := (linkName{l.Name, l.Role}); s.names[name] == l {
		delete(s.names, name)
	}
}

func (c *Conn) inDetach(channel uint16, d *Detach) *Error {
	s, skip, err := c.session(channel)
	if err != nil || skip {
		return err
	}
	l := s.byRemote.get(d.Handle)
	if l == nil { // CFG R19
		return errorf(ErrCondInvalidField, "no such handle: %d", d.Handle)
	}
	c.h.Flush()
	c.h.Lock()
	defer c.h.Unlock()
	l.remoteDetached = true
	s.byRemote.del(d.Handle) // the peer may use it again at once
	s.octets -= l.octets
	c.Kept -= l.octets
	if l.localDetached.Load() {
		if l.localAttached {
			l.forget()
		}
		if !l.TellAnswer {
			return nil
		}
	}
	c.h.RemoteDetach(l, d)
	return nil
}

// Grant gives the sending peer n more credit; a flow tells it.
func (l *Link) Grant(n uint32) {
	l.creditLimit.Add(n)
	l.FlowDue()
}

// Allow gives the sending peer that much credit in all. That may be less than it had (part 2 §2.6.7): what it sent before
// it knew comes all the same. With ask, the flow wants an answer, which shows that the peer knows.
func (l *Link) Allow(credit uint32, ask bool) {
	l.creditLimit.Store(l.received.Load() + credit)
	l.echo = l.echo || ask
	l.FlowDue()
}

// SetLimit lets the sending peer send until its delivery-count reaches limit, which may revoke credit. A flow tells
// the peer if that is a change.
func (l *Link) SetLimit(limit Serial) {
	if l.creditLimit.Swap(uint32(limit)) != uint32(limit) {
		l.FlowDue()
	}
}

// Overdrawn reports whether more has come than there was credit for. Some peers reckon without sign: what they had sent
// when credit was taken back leaves them with endless credit, until a flow tells them where they are.
func (l *Link) Overdrawn() bool {
	return Serial(l.creditLimit.Load()).Before(Serial(l.received.Load()))
}

// CreditOut returns the credit that the sending peer has.
func (l *Link) CreditOut() uint32 {
	return uint32(max(Serial(l.creditLimit.Load()).Diff(Serial(l.received.Load())), 0))
}

// FlowDue makes Prepare send a flow of this link, after our attach.
func (l *Link) FlowDue() {
	if !l.flowDue {
		l.flowDue = true
		if !l.localAttached {
			return
		}
		if s := l.Session; s.Ordered && len(s.runs) > 0 {
			s.sendWaiting()
		}
		l.Session.flowLinks = append(l.Session.flowLinks, l)
		l.Session.enqueue()
	}
}

// inTransfer runs in the reader without the lock.
func (c *Conn) inTransfer(channel uint16, t *Transfer, payload []byte) *Error {
	s, skip, err := c.session(channel)
	if err != nil || skip {
		return err
	}
	id := s.nextIncomingID.Load()
	// Begin told it of a window without end if there is no other: then a smaller one that flows tell is
	// a wish, as peers that reckon without sign take it for endless when more is under way.
	if c.cfg.SessionFrames != 0 && !Serial(id).Before(Serial(s.inLimit.Load())) { // CFG R20
		return errorf(ErrCondWindowViolation, "incoming session window exceeded")
	}
	s.nextIncomingID.Store(id + 1)
	l := s.byRemote.get(t.Handle)
	if l == nil { // CFG R19
		return errorf(ErrCondInvalidField, "no such handle: %d", t.Handle)
	}
	if l.Role != RoleReceiver {
		return errorf(ErrCondNotAllowed, "transfer on a link whose sender is this end: handle %d", t.Handle)
	}
	if l.inProgress {
		if t.DeliveryID.Set && Serial(t.DeliveryID.V) != l.inID { // CFG R24
			return errorf(ErrCondInvalidField, "invalid delivery-id for a continuation transfer")
		}
		if t.Settled.Set && !t.Settled.V && l.inSettled {
			return errorf(ErrCondInvalidField, "invalid transition from settled to unsettled")
		}
		l.inSettled = l.inSettled || t.Settled.V
	} else {
		if !t.DeliveryID.Set {
			return errorf(ErrCondInvalidField, "delivery-id required on initial transfer")
		}
		did := Serial(t.DeliveryID.V)
		if s.deliveryInit && did != s.deliveryID { // CFG R23
			return errorf("amqp:session:invalid-field", "sequencing error, expected delivery-id %d, got %d", uint32(s.deliveryID), t.DeliveryID.V)
		}
		s.deliveryInit = true
		s.deliveryID = did + 1
		if l.localDetached.Load() {
			l.inID, l.inSettled, l.inProgress = did, t.Settled.V, t.More && !t.Aborted
			c.reportDiscard(t)
			c.discard(s)
			return nil // the peer did not know yet
		}
		dc := l.received.Load()
		if l.overdrawn(Serial(dc).Diff(Serial(l.creditLimit.Load()))) { // CFG R25
			l.inID, l.inSettled, l.inProgress = did, t.Settled.V, t.More && !t.Aborted
			c.reportDiscard(t)
			return c.overrun(l)
		}
		l.received.Store(dc + 1)
		l.inID = did
		l.inSettled = t.Settled.V
	}
	l.inProgress = t.More && !t.Aborted
	if l.localDetached.Load() {
		c.discard(s)
		return nil
	}
	t.DeliveryID = Some(uint32(l.inID))
	t.Settled = Some(l.inSettled)
	return c.h.Transfer(l, t, payload)
}

// overdrawn reports whether a peer that has sent beyond deliveries more than its credit may not send
// another. RabbitMQ counts its credit where the messages are not, and sends some more than it has.
// They are taken, and the credit given next makes up for them: so there is never more under way than
// a few times what was once told. Who was never told of any has no such excuse.
func (l *Link) overdrawn(beyond int32) bool {
	if beyond < 0 {
		return false
	}
	told := uint64(l.told.Load())
	return told == 0 || uint64(beyond) >= overdraft*told+overdraftLeast
}

// What a peer may send beyond its credit: so many times the most that it ever had, and some more.
const (
	overdraft      = 4
	overdraftLeast = 50
)

// A DiscardHandler is a [Handler] that wants to know of deliveries which the engine drops because their link is
// detached. One of them may belong to a transaction, which must not commit then. Discarded is called with the lock
// held, and only for a delivery with a state.
type DiscardHandler interface {
	Discarded(state Raw)
}

func (c *Conn) reportDiscard(t *Transfer) {
	if h, ok := c.h.(DiscardHandler); ok && t.State != nil && !t.Aborted {
		c.h.Lock()
		defer c.h.Unlock()
		h.Discarded(t.State)
	}
}

// discard renews the window for a transfer that the owner, who else sees to it, is not told of.
func (c *Conn) discard(s *Session) {
	if !s.WindowLow() {
		return
	}
	c.h.Lock()
	defer c.h.Unlock()
	if !s.Hold {
		s.FlowDue()
		c.h.SessionFlow(s)
	}
}

// overrun detaches a link whose peer sends without credit; behind our attach, if that is still
// to come.
func (c *Conn) overrun(l *Link) *Error {
	c.h.Flush()
	c.h.Lock()
	defer c.h.Unlock()
	if l.localDetached.Load() {
		return nil
	}
	err := errNoCredit()
	l.Detach(true, err)
	l.localDetached.Store(true)
	c.h.LinkFailed(l, err)
	return nil
}

func errNoCredit() *Error {
	return &Error{Condition: ErrCondTransferLimitExceeded, Description: "transfer without link credit"}
}

// Credit returns how many deliveries the receiving peer has room for.
func (l *Link) Credit() uint32 { return l.credit }

// setCredit takes in that the receiver had so much credit left when it had seen count deliveries
// (part 2 §2.6.7).
func (l *Link) setCredit(count Serial, credit uint32) {
	unseen := int64(l.deliveryCount.Diff(count))
	l.credit = uint32(min(max(int64(credit)-unseen, 0), 1<<32-1))
}

// Drained gives all remaining credit back, as a drain asks (part 2 §2.6.7); a flow tells it.
func (l *Link) Drained() { l.DrainedBy(l.credit) }

// DrainedBy gives n of the credit back, or what there is; a flow tells it.
func (l *Link) DrainedBy(n uint32) {
	n = min(n, l.credit)
	l.deliveryCount += Serial(n)
	l.credit -= n
	l.FlowDue()
}

// DeliveryCount is how many deliveries the receiving peer knows, or will know, as sent.
func (l *Link) DeliveryCount() Serial { return l.deliveryCount }

// OutDelivery is what a transfer says of a delivery besides its payload.
type OutDelivery struct {
	Tag     uint64 // sent as 8 octets; unique on the link among unsettled deliveries
	RawTag  []byte // sent instead of Tag, when not nil; at most MaxTag octets
	Format  uint32
	Settled bool
	State   Raw  // sent with the first frame, or behind it if that has no room
	Resume  bool // an unsettled delivery of the link's earlier attachment goes on (part 2 §2.6.13)
}

// MaxTag is the most octets that a delivery tag may have (AMQP 1.0 part 2 §2.8.7).
const MaxTag = 32

// maxTransferHead bounds the octets before the payload of a transfer without state.
const maxTransferHead = FrameHeaderSize + transferFixed + MaxTag

// Fits reports whether a delivery of that many payload octets goes in one frame.
func (l *Link) Fits(octets int) bool { return octets <= l.Session.Conn.frameRoom()-maxTransferHead }

// Send encodes a whole delivery in one frame and returns its id. The caller has looked at
// Credit, Session.OutWindow and Fits; the payload is p1, p2 and p3 in a row.
func (l *Link) Send(d *OutDelivery, p1, p2, p3 []byte) Serial {
	l.Session.keepOrder()
	if d.State != nil || d.Resume || l.Session.Conn.Trace != nil {
		l.Start(d)
		if d.State != nil && !l.Fits(len(p1)+len(p2)+len(p3)+len(d.State)) {
			l.stateApart(d)
			d = &OutDelivery{Tag: d.Tag, RawTag: d.RawTag, Format: d.Format, Settled: d.Settled, Resume: d.Resume}
		}
		if rest := l.sendFrame(d, true, true, false, p1, p2, p3); rest > 0 {
			panic("amqp: Send of more than a frame")
		}
		return l.outID
	}
	s := l.Session
	c := s.Conn
	id := s.nextDeliveryID
	s.nextDeliveryID++
	s.nextOutgoingID++
	l.deliveryCount++
	l.credit--
	start := len(c.Out)
	if most := maxTransferHead + len(p1) + len(p2) + len(p3); cap(c.Out)-start < most {
		c.Out = slices.Grow(c.Out, most)
	}
	b := c.Out[start:cap(c.Out)]
	n := l.putHead(b, id, d)
	n += copy(b[n:], p1)
	if p2 != nil {
		n += copy(b[n:], p2)
	}
	if p3 != nil {
		n += copy(b[n:], p3)
	}
	binary.BigEndian.PutUint32(b, uint32(n))
	c.Out = c.Out[:start+n]
	return id
}

// putHead writes to b, which has room for it, what goes before the payload of a delivery that is whole
// and has no state, and returns its length. The size of the frame is left out.
func (l *Link) putHead(b []byte, id Serial, d *OutDelivery) int {
	const head = FrameHeaderSize + 6
	_ = b[maxTransferHead-1]
	binary.BigEndian.PutUint64(b[4:], 2<<56|uint64(l.Session.channel)<<32|codeDescribed<<24|codeSmallUlong<<16|CodeTransfer<<8|codeList8)
	if d.RawTag == nil && l.handle < 256 && d.Format == 0 { // nearly all: nothing depends on what there is
		const elements = 2 + 5 + 10 + 1 + 1
		binary.BigEndian.PutUint32(b[12:], (elements+1)<<24|5<<16|codeSmallUint<<8|l.handle)
		b[head+2] = codeUint
		binary.BigEndian.PutUint32(b[head+3:], uint32(id))
		b[head+7], b[head+8] = codeBin8, 8
		binary.BigEndian.PutUint64(b[head+9:], d.Tag)
		b[head+17], b[head+18] = codeUint0, boolCode(d.Settled)
		return head + elements
	}
	b[13] = 5
	i := putUint(b, head, l.handle)
	i = putUint(b, i, uint32(id))
	b[i] = codeBin8
	if d.RawTag == nil {
		b[i+1] = 8
		binary.BigEndian.PutUint64(b[i+2:], d.Tag)
		i += 10
	} else {
		b[i+1] = byte(len(d.RawTag))
		i += 2 + copy(b[i+2:], d.RawTag)
	}
	i = putUint(b, i, d.Format)
	b[i] = boolCode(d.Settled)
	i++
	b[12] = byte(i - head + 1)
	return i
}

// stateApart tells the state of a delivery that its own frames have no room for. The state of a
// settled one is of no use to the receiver.
func (l *Link) stateApart(d *OutDelivery) {
	if !d.Settled {
		l.Session.Dispose(RoleSender, l.outID, l.outID, false, append(Raw(nil), d.State...))
	}
}

// Start begins a delivery of several frames: it takes an id and one credit. SendFrames follows.
func (l *Link) Start(d *OutDelivery) Serial {
	s := l.Session
	l.outID = s.nextDeliveryID
	s.nextDeliveryID++
	l.deliveryCount++
	l.credit--
	return l.outID
}

// SendFrames encodes payload of the delivery begun with Start, as many frames as the session
// window and room octets of output allow, and returns how much of the payload went. first says
// that no frame of it went before; last that payload ends the delivery. When all went and last
// is true the delivery is complete.
func (l *Link) SendFrames(d *OutDelivery, first, last bool, payload []byte, room int) (sent int, started bool) {
	l.Session.keepOrder()
	c := l.Session.Conn
	limit := len(c.Out) + room
	for l.Session.OutWindow() > 0 && len(c.Out) < limit {
		rest := l.sendFrame(d, first, last, false, payload[sent:], nil, nil)
		started = true
		first = false
		sent = len(payload) - rest
		if rest == 0 {
			break
		}
	}
	return sent, started
}

// Abort ends the delivery in progress as aborted (part 2 §2.6.14); with the peer's next flow, if
// the window is closed. Nothing else is sent before that.
func (l *Link) Abort(*OutDelivery) {
	if l.Session.OutWindow() == 0 {
		l.Session.aborts = append(l.Session.aborts, l)
		return
	}
	l.sendAbort()
}

// AbortWaits reports whether an abort waits for the window.
func (s *Session) AbortWaits() bool { return len(s.aborts) > 0 }

func (l *Link) sendAbort() {
	if !l.localDetached.Load() {
		l.Session.keepOrder()
		l.sendFrame(&OutDelivery{}, false, true, true, nil, nil, nil)
	}
}

// sendFrame encodes one frame of the delivery in progress and returns the payload octets that
// did not fit.
func (l *Link) sendFrame(d *OutDelivery, first, last, aborted bool, p1, p2, p3 []byte) (rest int) {
	s := l.Session
	c := s.Conn
	t := Transfer{Handle: l.handle, More: true, Aborted: aborted}
	var tag [8]byte
	if first {
		for i := range tag {
			tag[i] = byte(d.Tag >> (56 - 8*i))
		}
		t.DeliveryID = Some(uint32(l.outID))
		t.DeliveryTag = tag[:]
		if d.RawTag != nil {
			t.DeliveryTag = d.RawTag
		}
		t.MessageFormat = Some(d.Format)
		t.Settled = Some(d.Settled)
		t.Resume = d.Resume
		if len(d.State) < c.frameRoom()/2 {
			t.State = d.State
		} else { // it would leave no room for the message
			l.stateApart(d)
		}
	}
	start := len(c.Out)
	total := len(p1) + len(p2) + len(p3)
	b := AppendTransferFrameHeader(c.Out, s.channel, &t, 0)
	room := max(c.frameRoom()-(len(b)-start), 0)
	if total <= room && last {
		t.More = false
		b = AppendTransferFrameHeader(b[:start], s.channel, &t, 0)
	}
	for _, p := range [...][]byte{p1, p2, p3} {
		n := min(len(p), room)
		b = append(b, p[:n]...)
		room -= n
		rest += len(p) - n
	}
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start))
	c.Out = b
	s.nextOutgoingID++
	if c.Trace != nil {
		// Decoded from the frame: a copy of t would move tag to the heap for every frame, traced or not.
		body := b[start+FrameHeaderSize:]
		traced := new(Transfer)
		if n, err := traced.Decode(body); err == nil {
			c.Trace(true, s.channel, traced, body[n:])
		}
	}
	return rest
}
