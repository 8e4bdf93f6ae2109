package amqp

import (
	"bytes"
	"sync/atomic"
)

// Session is one session of a connection, begun by either end (AMQP 1.0 part 2 §2.5). Its receiving half belongs to the reader,
// and the counters that outgoing flows need from it are atomic. Everything else is guarded by the owner's lock.
type Session struct {
	Conn  *Conn
	Owner any // the owner's state for this session

	Watcher SessionWatcher // may be nil; set it before the session has a link

	// WindowTarget is the incoming window in frames that flows restore while Hold is false. While Hold is true the window is not
	// renewed. A nonzero HoldWindow then also shrinks the announced window to that many frames from the next flow on. Frames within
	// the window announced earlier may be in flight and are still accepted.
	WindowTarget uint32
	Hold         bool
	HoldWindow   uint32
	Express      bool // the session's frames as a receiver may overtake other frames; see Conn.Urgent

	// Ordered sends dispositions, link flows and transfers in the order in which they were requested. Otherwise dispositions and
	// flows wait for Prepare, which coalesces them into fewer frames.
	Ordered bool

	channel       uint16 // ours
	remoteChannel uint16
	begun         bool // the peer's begin has arrived
	endDeferred   bool // see DeferEnd
	memory        int  // this session's share of Conn.Kept
	endReceived   bool
	flowSent      bool
	queued        bool // in Conn.dirty
	endSent       atomic.Bool

	// Written by the reader.
	nextIncomingID atomic.Uint32
	deliveryID     Serial // the next expected delivery ID, once deliveryInit is set
	deliveryInit   bool

	ignoresCrossing bool   // it has ended or failed since Conn.Dismiss
	detachedBelow   uint64 // the highest handle that the peer has detached, plus one

	// inLimit is the first transfer ID that the peer may not use. Until the peer's begin arrives, it is relative to the peer's
	// first ID. Written under the lock.
	inLimit atomic.Uint32
	// holdLimit is the limit that flows announce while the session is held. It is valid if holdLimitSet.
	holdLimit    Serial
	holdLimitSet bool

	// Sending half.
	nextOutgoingID Serial
	remoteLimit    Serial  // first transfer id that we may not use
	firstWindow    uint32  // the first nonzero incoming window in a flow from the peer
	aborts         []*Link // links whose abort waits for the window to open
	nextDeliveryID Serial

	orderedBatch uint32 // the last batch of Out with a frame that must not be overtaken; see outProgress

	byRemote        idTable[*Link]
	byLocal         idTable[*Link]
	handles         uint32 // local handles below this have been used
	remoteHandleMax uint32 // the peer's handle-max
	freeHandles     []uint32
	names           map[linkName]*Link

	dispositions []dispositionRange
	flowDue      bool
	flowLinks    []*Link
}

type linkName struct {
	name string
	role Role // ours
}

// A dispositionRange is a pending disposition for consecutive deliveries.
type dispositionRange struct {
	first, last Serial
	role        Role
	settled     bool
	state       Raw
}

func (s *Session) beginWindow() uint32 {
	if s.Conn.cfg.SessionFrames != 0 {
		return s.Conn.cfg.SessionFrames
	}
	return UnlimitedWindow // RT E9
}

func (s *Session) sendBegin(remote Opt[uint16]) {
	max := s.Conn.cfg.HandleMax
	s.Conn.send(s.channel, &Begin{
		HandleMax:      Opt[uint32]{max, max != 0},
		RemoteChannel:  remote,
		NextOutgoingID: uint32(s.nextOutgoingID),
		IncomingWindow: s.beginWindow(),
		OutgoingWindow: UnlimitedWindow,
	})
}

// Channel returns our channel.
func (s *Session) Channel() uint16 { return s.channel }

// NextOutgoingID returns the transfer id that our next transfer frame has.
func (s *Session) NextOutgoingID() Serial { return s.nextOutgoingID }

// NextIncomingID is the transfer-id of the next transfer from the peer.
func (s *Session) NextIncomingID() Serial { return Serial(s.nextIncomingID.Load()) }

// Ended reports whether either end has ended the session.
func (s *Session) Ended() bool { return s.endReceived || s.endSent.Load() }

// End ends the session and all its links. The owner must first reclaim the deliveries that they hold.
func (s *Session) End(err *Error) {
	if s.endSent.Load() {
		return
	}
	s.Conn.Prepare()
	s.endSent.Store(true)
	s.endWatch()
	s.Conn.send(s.channel, &End{Error: err})
	if s.endDeferred {
		s.freeChannel()
	}
}

// DeferEnd, called in [Handler.RemoteEnd], leaves the answer to the owner's later call of [Session.End]. The connection answers
// earlier if a new session needs the channel.
func (s *Session) DeferEnd() { s.endDeferred = !s.endSent.Load() }

func (s *Session) freeChannel() {
	c := s.Conn
	c.byLocal.del(uint32(s.channel))
	c.freeChan = min(c.freeChan, uint32(s.channel))
}

// OutWindow returns how many transfer frames the peer's window allows, or 0 if the session has ended.
func (s *Session) OutWindow() int {
	if !s.begun || s.Ended() || s.Conn.CloseSent() {
		return 0
	}
	return int(max(s.remoteLimit.Diff(s.nextOutgoingID), 0))
}

// OutHeld reports whether the peer's window is below half its first size, which suggests that the peer is applying backpressure.
func (s *Session) OutHeld() bool { return s.OutWindow() < int(s.firstWindow/2) }

// WindowLow reports, to the reader, that a flow should renew the incoming window.
func (s *Session) WindowLow() bool {
	left := Serial(s.inLimit.Load()).Diff(Serial(s.nextIncomingID.Load()))
	return left < int32(s.WindowTarget/2+1) && left < UnlimitedWindow/2
}

// FlowDue makes Prepare send a flow of this session alone.
func (s *Session) FlowDue() {
	s.flowDue = true
	s.enqueue()
}

func (s *Session) enqueue() {
	if !s.queued {
		s.queued = true
		s.Conn.dirty = append(s.Conn.dirty, s)
	}
}

// Room reports whether the peer's handle-max allows one more link (part 2 §2.7.2). Until the peer's begin arrives, it assumes the
// handle-max of the previous session, or usualHandleMax for the first.
func (s *Session) Room() bool { return len(s.freeHandles) > 0 || s.handles <= s.remoteHandleMax }

// LinkCount returns the number of links that have not been detached at both ends.
func (s *Session) LinkCount() int { return len(s.names) }

// Links calls f for every link that is attached on either side.
func (s *Session) Links(f func(*Link)) {
	s.byRemote.each(f)
	s.byLocal.each(func(l *Link) {
		if !l.remoteAttached || l.remoteDetached {
			f(l)
		}
	})
}

// Dispose queues a disposition for deliveries first..last, which the peer sent if role is RoleReceiver. state must not change
// afterwards. Adjacent ranges with equal state are merged into one frame.
func (s *Session) Dispose(role Role, first, last Serial, settled bool, state Raw) {
	if s.Ordered && len(s.flowLinks) > 0 {
		s.sendPending()
	}
	s.enqueue()
	near := 8
	if s.Ordered {
		near = 1
	}
	for i := len(s.dispositions) - 1; i >= 0 && i >= len(s.dispositions)-near; i-- {
		r := &s.dispositions[i]
		if r.role == role && r.last+1 == first && r.settled == settled && sameState(r.state, state) {
			r.last = last
			return
		}
		if r.role == role && !last.Before(r.first) && !r.last.Before(first) {
			break // must not overtake an earlier disposition of the same delivery
		}
	}
	s.dispositions = append(s.dispositions, dispositionRange{first, last, role, settled, state})
	s.Conn.unprepared += dispositionOctets + len(state)
}

// dispositionOctets is about the size of a disposition frame without its state.
const dispositionOctets = 24

func sameState(a, b Raw) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0] || bytes.Equal(a, b))
}

// keepOrder encodes the pending frames of an Ordered session, so that a transfer, attach or detach does not overtake them.
func (s *Session) keepOrder() {
	if s.queued && s.Ordered {
		s.sendPending()
	}
}

// prepare encodes the frames queued by Dispose and FlowDue.
func (s *Session) prepare() {
	s.queued = false
	s.sendPending()
	if s.flowDue {
		s.flowDue = false
		if !s.endSent.Load() && !s.Conn.CloseSent() {
			s.sendFlow(nil)
		}
	}
}

// sendPending encodes the pending dispositions and link flows. An Ordered session has only one of the two kinds pending at a time.
func (s *Session) sendPending() {
	c := s.Conn
	ended := s.endSent.Load() || c.CloseSent()
	for i := range s.dispositions {
		r := &s.dispositions[i]
		if !ended {
			s.sendDisposition(r)
		}
		r.state = nil
	}
	s.dispositions = s.dispositions[:0]
	for i, l := range s.flowLinks {
		l.flowDue = false
		if !ended && !l.localDetached.Load() && !l.detachSent {
			s.sendFlow(l)
		}
		s.flowLinks[i] = nil
	}
	s.flowLinks = s.flowLinks[:0]
}

func (s *Session) sendDisposition(r *dispositionRange) {
	c := s.Conn
	d := Disposition{Role: r.role, First: uint32(r.first), Settled: r.settled, State: fitState(r.state, c.frameLimit()-fitHead)}
	if r.last != r.first {
		d.Last = Some(uint32(r.last))
	}
	c.Out = AppendDispositionFrame(c.Out, s.channel, &d)
	if c.Trace != nil {
		cp := d
		c.Trace(true, s.channel, &cp, nil)
	}
}

// sendFlow sends a session flow, with the state of l unless it is nil.
func (s *Session) sendFlow(l *Link) {
	s.flowDue = false
	if !s.Conn.overtaking {
		s.markOrdered() // if a later flow overtook this one, the peer would end up with stale state
	}
	nextIn := Serial(s.nextIncomingID.Load())
	limit := Serial(s.inLimit.Load())
	want := nextIn + Serial(s.WindowTarget)
	if s.flowSent && limit.Before(nextIn) { // the peer overran the limit: announce one beyond all frames in flight
		want = nextIn + Serial(min(8*uint64(s.WindowTarget), UnlimitedWindow))
	}
	if !s.Hold && (!s.flowSent || limit.Before(want)) {
		// The first flow may announce less than begin did, because no credit was granted before it.
		limit = want
		s.inLimit.Store(uint32(limit))
		s.flowSent = true
	}
	f := Flow{
		IncomingWindow: uint32(max(s.announcedLimit(nextIn, limit).Diff(nextIn), 0)),
		NextOutgoingID: uint32(s.nextOutgoingID),
		OutgoingWindow: UnlimitedWindow,
	}
	if s.begun {
		f.NextIncomingID = Some(uint32(nextIn))
	}
	if l != nil {
		f.Handle = Some(l.handle)
		if l.FlowProperties != nil {
			f.Properties = *l.FlowProperties
		}
		if l.Role == RoleSender {
			f.DeliveryCount = Some(uint32(l.deliveryCount))
			f.LinkCredit = Some(l.Credit())
			f.Available = l.Available
			f.Drain = l.Drain
		} else {
			dc := l.received.Load()
			f.DeliveryCount = Opt[uint32]{dc, l.remoteAttached}
			upTo := l.announcedLimit()
			f.LinkCredit = Some(uint32(max(upTo.Diff(Serial(dc)), 0)))
			if upTo != l.Limit() && !l.Choked { // a higher ceiling would not give a choked link credit
				f.Properties = joinMaps(f.Properties, s.Conn.CeilingProperties)
			}
			if l.Choked {
				f.LinkCredit.V = 0
			}
			if note := s.Conn.NoteLimit; note != nil {
				note(l, Serial(dc+f.LinkCredit.V), upTo != l.Limit())
			}
			f.Drain = l.Draining
			f.Echo, l.echo = l.echo, false
			l.maxAnnounced.Store(max(l.maxAnnounced.Load(), f.LinkCredit.V))
		}
	}
	c := s.Conn
	c.Out = AppendFlowFrame(c.Out, s.channel, &f)
	if c.Trace != nil {
		cp := f
		c.Trace(true, s.channel, &cp, nil)
	}
}

// HoldPassed reports whether the peer has sent beyond the window announced for a held session. Another flow then corrects peers
// with unsigned arithmetic. The caller holds the lock.
func (s *Session) HoldPassed() bool {
	return s.Hold && s.holdLimitSet && s.holdLimit.Before(Serial(s.nextIncomingID.Load()))
}

// announcedLimit returns the limit to announce in a flow when the real window ends at limit. It is lower while the session is held.
func (s *Session) announcedLimit(nextIn, limit Serial) Serial {
	if !s.Hold || s.HoldWindow == 0 {
		s.holdLimitSet = false
		return limit
	}
	// Many peers use unsigned arithmetic, so frames in flight beyond a reduced window make the window look unlimited to them.
	// Double the window whenever it has been overrun.
	if !s.holdLimitSet || s.holdLimit.Before(nextIn) {
		if s.holdLimitSet {
			s.HoldWindow = min(2*s.HoldWindow, UnlimitedWindow/2)
		}
		s.holdLimitSet = true
		s.holdLimit = nextIn + Serial(s.HoldWindow)
	}
	if limit.Before(s.holdLimit) && !limit.Before(nextIn) {
		return limit
	}
	return s.holdLimit
}

func (c *Conn) handleFlow(channel uint16, f *Flow) *Error {
	s, skip, err := c.sessionForChannel(channel)
	if err != nil || skip {
		return err
	}
	c.h.Follow(s)
	c.h.Lock()
	defer c.h.Unlock()
	// The limit may lie before frames that we have already sent; OutWindow treats that as 0.
	s.remoteLimit = Serial(f.NextIncomingID.Or(c.cfg.FirstTransferID)) + Serial(min(f.IncomingWindow, UnlimitedWindow))
	if s.firstWindow == 0 {
		s.firstWindow = min(f.IncomingWindow, UnlimitedWindow)
	}
	for len(s.aborts) > 0 && s.OutWindow() > 0 {
		s.aborts[0].sendAbort()
		s.aborts = s.aborts[1:]
	}
	c.h.SessionFlow(s)
	if !f.Handle.Set {
		if f.Echo {
			s.FlowDue()
		}
		return nil
	}
	l := s.byRemote.get(f.Handle.V)
	if l == nil && uint64(f.Handle.V) < s.detachedBelow { // go-amqp can send a link's last flow after its detach
		return nil
	}
	if l == nil { // CFG R19
		return errorf(ErrCondInvalidField, "no such handle: %d", f.Handle.V)
	}
	if l.localDetached.Load() {
		return nil
	}
	var drained uint32
	if l.Role == RoleSender {
		if f.LinkCredit.Set {
			// delivery-count may be absent until our attach has arrived (part 2 §2.7.4).
			l.setCredit(Serial(f.DeliveryCount.Or(c.cfg.FirstDeliveryCount)), f.LinkCredit.V)
		}
		l.Drain = f.Drain
	} else if f.DeliveryCount.Set {
		dc := Serial(l.received.Load())
		if k := Serial(f.DeliveryCount.V).Diff(dc); k > 0 && (uint32(k) <= max(l.CreditOut(), l.Announced()) || (l.Revocable && uint32(k) <= l.maxAnnounced.Load())) {
			l.received.Store(f.DeliveryCount.V)
			drained = uint32(k)
		}
	}
	c.h.LinkFlow(l, f, drained)
	if f.Echo {
		l.FlowDue()
	}
	return nil
}

func (c *Conn) handleDisposition(channel uint16, d *Disposition) *Error {
	s, skip, err := c.sessionForChannel(channel)
	if err != nil || skip {
		return err
	}
	c.h.Follow(s)
	if d.Role == RoleSender {
		c.h.Flush()
	}
	c.h.Lock()
	c.h.Disposition(s, d)
	c.h.Unlock()
	return nil
}

// A barrier is the Owner of the session that [Session.Barrier] begins. The Handler never sees that session.
type barrier struct {
	beside   *Session
	answered func() *Error
}

// Barrier begins another session behind all pending output, and ends it at the peer's begin: Proton cannot answer both at once. At the
// peer's end, the reader calls answered as it would Handler.Transfer.
func (s *Session) Barrier(answered func() *Error) *Error {
	s.Conn.Prepare()
	other, err := s.Conn.Begin()
	if err == nil {
		other.Owner = &barrier{s, answered}
	}
	return err
}
