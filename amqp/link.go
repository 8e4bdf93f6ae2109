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
	Owner   any  // the owner's state for this link

	// TellAnswer makes the engine call RemoteDetach also for a detach that answers ours.
	TellAnswer bool

	// Revocable means that the owner may revoke credit. The peer's delivery-count is then accepted even if it drains credit that
	// has been revoked.
	Revocable bool

	handle, remoteHandle uint32
	localAttached        bool
	remoteAttached       bool
	remoteDetached       bool
	memory               int  // this link's share of Session.memory
	flowDue              bool // in Session.flowLinks, or to be put there by Attach
	localDetached        atomic.Bool

	// Receiving half. received is the delivery-count, written by the reader. creditLimit is the delivery-count at which the peer
	// must stop. Flows carry their difference as link-credit, so a flow with a stale delivery-count is still correct.
	received     atomic.Uint32
	creditLimit  atomic.Uint32
	maxAnnounced atomic.Uint32 // the highest credit announced in any flow; written under the lock
	Draining     bool          // the drain flag of our flows
	Choked       bool          // our flows announce zero credit, but the peer may still use credit announced earlier
	echo         bool          // our next flow requests a flow from the peer
	inProgress   bool          // a multi-frame delivery is being received
	inSettled    bool
	inID         Serial

	// Sending half.
	deliveryCount Serial
	credit        uint32      // all 32 bits are used: peers without a limit send 2^32-1
	Available     Opt[uint32] // deliveries waiting for credit, as announced in our flows; maintained by the owner
	Drain         bool        // the drain flag of the peer's last flow
	outID         Serial      // ID of the outgoing delivery in progress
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
	if n := len(s.freeHandles); n > 0 {
		h := s.freeHandles[n-1]
		s.freeHandles = s.freeHandles[:n-1]
		return h
	}
	s.handles++
	return s.handles - 1
}

func (c *Conn) handleAttach(channel uint16, a *Attach) *Error {
	s, skip, err := c.sessionForChannel(channel)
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
	case l == nil || l.remoteDetached: // the peer has detached the old link, even if we have not yet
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
	l.memory = attachOctets(a)
	s.memory += l.memory
	c.Kept += l.memory
	if l.localDetached.Load() {
		return nil
	}
	return c.h.RemoteAttach(l, a)
}

// recordOctets estimates the memory of a session, or of a link without its variable-length fields.
const recordOctets = 1 << 10

// attachOctets estimates the memory of a link that a peer has attached. The owner may keep the whole attach frame until it can
// answer.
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
	more := n * l.memory
	l.memory += more
	l.Session.memory += more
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

// Attach sends our attach, either first or in answer to the peer's. It fills in the name, handle, role and initial delivery count.
// It does nothing if the session has ended.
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
	if l.localDetached.Load() { // failOverrun ran before our attach and could not send the detach
		l.sendDetach(true, errNoCredit())
		return
	}
	if l.flowDue {
		l.flowDue = false
		l.FlowDue()
	}
}

// Detach sends our detach. The link is removed from the session once both ends have detached.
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
		l.unregister()
	}
}

// unregister frees the link's local handle and name.
func (l *Link) unregister() {
	s := l.Session
	s.byLocal.del(l.handle)
	s.freeHandles = append(s.freeHandles, l.handle)
	if name := (linkName{l.Name, l.Role}); s.names[name] == l {
		delete(s.names, name)
	}
}

func (c *Conn) handleDetach(channel uint16, d *Detach) *Error {
	s, skip, err := c.sessionForChannel(channel)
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
	s.memory -= l.memory
	c.Kept -= l.memory
	if l.localDetached.Load() {
		if l.localAttached {
			l.unregister()
		}
		if !l.TellAnswer {
			return nil
		}
	}
	c.h.RemoteDetach(l, d)
	return nil
}

// Grant gives the sending peer n more credit and schedules a flow.
func (l *Link) Grant(n uint32) {
	l.creditLimit.Add(n)
	l.FlowDue()
}

// Allow sets the sending peer's total credit, which may revoke some (part 2 §2.6.7). Deliveries that are already in flight still
// arrive. With ask, the flow requests an echo, which confirms that the peer has seen it.
func (l *Link) Allow(credit uint32, ask bool) {
	l.creditLimit.Store(l.received.Load() + credit)
	l.echo = l.echo || ask
	l.FlowDue()
}

// SetLimit lets the sending peer send until its delivery-count reaches limit, which may revoke credit. It schedules a flow if the
// limit changed.
func (l *Link) SetLimit(limit Serial) {
	if l.creditLimit.Swap(uint32(limit)) != uint32(limit) {
		l.FlowDue()
	}
}

// Overdrawn reports whether more deliveries have arrived than there was credit for. Some peers use unsigned arithmetic: deliveries
// in flight when credit is revoked leave them with unlimited credit, until another flow corrects it.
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
		if s := l.Session; s.Ordered && len(s.dispositions) > 0 {
			s.sendPending()
		}
		l.Session.flowLinks = append(l.Session.flowLinks, l)
		l.Session.enqueue()
	}
}

// handleTransfer runs in the reader without the lock.
func (c *Conn) handleTransfer(channel uint16, t *Transfer, payload []byte) *Error {
	s, skip, err := c.sessionForChannel(channel)
	if err != nil || skip {
		return err
	}
	id := s.nextIncomingID.Load()
	// Enforce the window only if begin announced one. Otherwise the window in our flows is advisory, because peers with unsigned
	// arithmetic treat it as unlimited when more frames than that are in flight.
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
			c.renewWindowAfterDiscard(s)
			return nil // sent before the peer saw our detach
		}
		dc := l.received.Load()
		if l.exceedsOverdraft(Serial(dc).Diff(Serial(l.creditLimit.Load()))) { // CFG R25
			l.inID, l.inSettled, l.inProgress = did, t.Settled.V, t.More && !t.Aborted
			c.reportDiscard(t)
			return c.failOverrun(l)
		}
		l.received.Store(dc + 1)
		l.inID = did
		l.inSettled = t.Settled.V
	}
	l.inProgress = t.More && !t.Aborted
	if l.localDetached.Load() {
		c.renewWindowAfterDiscard(s)
		return nil
	}
	t.DeliveryID = Some(uint32(l.inID))
	t.Settled = Some(l.inSettled)
	return c.h.Transfer(l, t, payload)
}

// exceedsOverdraft reports whether a peer that is already beyond deliveries over its credit may not send another. RabbitMQ accounts
// for credit asynchronously and sends somewhat more than it has. The excess is accepted and deducted from the next grant, so
// deliveries in flight stay within a few times the highest credit announced. A peer that was never given credit gets no overdraft.
func (l *Link) exceedsOverdraft(beyond int32) bool {
	if beyond < 0 {
		return false
	}
	told := uint64(l.maxAnnounced.Load())
	return told == 0 || uint64(beyond) >= overdraft*told+overdraftLeast
}

// A peer may exceed its credit by overdraft times the highest credit announced, plus overdraftLeast.
const (
	overdraft      = 4
	overdraftLeast = 50
)

// A DiscardHandler is a [Handler] that is notified of deliveries which the engine drops because their link is detached. Such a
// delivery may belong to a transaction, which then must not commit. Discarded is called with the lock held, and only for a delivery
// with a state.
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

// renewWindowAfterDiscard renews the session window after a dropped transfer. The owner normally renews it, but does not see this
// transfer.
func (c *Conn) renewWindowAfterDiscard(s *Session) {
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

// failOverrun detaches a link whose peer sends without credit. If we have not attached yet, the detach follows our attach.
func (c *Conn) failOverrun(l *Link) *Error {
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

// Credit returns how many more deliveries we may send.
func (l *Link) Credit() uint32 { return l.credit }

// setCredit applies a flow in which the receiver had the given credit left after count deliveries (part 2 §2.6.7).
func (l *Link) setCredit(count Serial, credit uint32) {
	unseen := int64(l.deliveryCount.Diff(count))
	l.credit = uint32(min(max(int64(credit)-unseen, 0), 1<<32-1))
}

// Drained returns all remaining credit in response to a drain (part 2 §2.6.7) and schedules a flow.
func (l *Link) Drained() { l.DrainedBy(l.credit) }

// DrainedBy returns up to n credit and schedules a flow.
func (l *Link) DrainedBy(n uint32) {
	n = min(n, l.credit)
	l.deliveryCount += Serial(n)
	l.credit -= n
	l.FlowDue()
}

// DeliveryCount returns the delivery-count of a sending link.
func (l *Link) DeliveryCount() Serial { return l.deliveryCount }

// OutDelivery holds the transfer fields of an outgoing delivery.
type OutDelivery struct {
	Tag     uint64 // sent as 8 octets; unique on the link among unsettled deliveries
	RawTag  []byte // sent instead of Tag, when not nil; at most MaxTag octets
	Format  uint32
	Settled bool
	State   Raw  // sent with the first frame, or in a disposition if it does not fit
	Resume  bool // resumes an unsettled delivery of the link's earlier attachment (part 2 §2.6.13)
}

// MaxTag is the maximum length of a delivery tag in octets (AMQP 1.0 part 2 §2.8.7).
const MaxTag = 32

// maxTransferHead bounds the octets before the payload of a transfer without state.
const maxTransferHead = FrameHeaderSize + transferFixed + MaxTag

// Fits reports whether a delivery with that many payload octets fits in one frame.
func (l *Link) Fits(octets int) bool { return octets <= l.Session.Conn.frameLimit()-maxTransferHead }

// Send encodes a whole delivery in one frame and returns its ID. The payload is the concatenation of p1, p2 and p3. The caller must
// have checked Credit, Session.OutWindow and Fits.
func (l *Link) Send(d *OutDelivery, p1, p2, p3 []byte) Serial {
	l.Session.keepOrder()
	if d.State != nil || d.Resume || l.Session.Conn.Trace != nil {
		l.Start(d)
		if d.State != nil && !l.Fits(len(p1)+len(p2)+len(p3)+len(d.State)) {
			l.sendStateSeparately(d)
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
	n := l.putTransferHead(b, id, d)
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

// putTransferHead writes the frame header, except its size field, and the transfer of a single-frame delivery without state. It
// returns their length. b must hold maxTransferHead octets.
func (l *Link) putTransferHead(b []byte, id Serial, d *OutDelivery) int {
	const head = FrameHeaderSize + 6
	_ = b[maxTransferHead-1]
	binary.BigEndian.PutUint64(b[4:], 2<<56|uint64(l.Session.channel)<<32|codeDescribed<<24|codeSmallUlong<<16|CodeTransfer<<8|codeList8)
	if d.RawTag == nil && l.handle < 256 && d.Format == 0 { // the common case has a fixed layout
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

// sendStateSeparately sends a state that does not fit in the transfer as a disposition. The receiver has no use for the state of a
// settled delivery.
func (l *Link) sendStateSeparately(d *OutDelivery) {
	if !d.Settled {
		l.Session.Dispose(RoleSender, l.outID, l.outID, false, append(Raw(nil), d.State...))
	}
}

// Start begins a multi-frame delivery, consuming an ID and one credit. Call SendFrames next.
func (l *Link) Start(d *OutDelivery) Serial {
	s := l.Session
	l.outID = s.nextDeliveryID
	s.nextDeliveryID++
	l.deliveryCount++
	l.credit--
	return l.outID
}

// SendFrames encodes payload for the delivery begun with Start, in as many frames as the session window and room octets of output
// allow. It returns the number of payload octets sent. first means that no frame of the delivery has been sent yet, and last that
// payload ends the delivery. The delivery is complete when last is set and all of payload was sent.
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

// Abort aborts the delivery in progress (part 2 §2.6.14). If the session window is closed, the abort is the first transfer sent
// when it reopens.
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
		if len(d.State) < c.frameLimit()/2 {
			t.State = d.State
		} else { // the state would leave too little space for the payload
			l.sendStateSeparately(d)
		}
	}
	start := len(c.Out)
	total := len(p1) + len(p2) + len(p3)
	b := AppendTransferFrameHeader(c.Out, s.channel, &t, 0)
	room := max(c.frameLimit()-(len(b)-start), 0)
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
