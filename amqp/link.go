package amqp

import "sync/atomic"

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

	// Secret keeps the payload of the link's transfers from [Conn.Trace].
	Secret bool

	handle, remoteHandle uint32
	localAttached        bool
	remoteAttached       bool
	remoteDetached       bool
	memory               int  // this link's share of Session.memory
	flowDue              bool // in Session.flowLinks, or to be put there by Attach
	detachSent           bool // by Detach or BeginDetach
	localDetached        atomic.Bool

	// Receiving half. received is the delivery-count, written by the reader. creditLimit is the delivery-count at which the peer
	// must stop. Flows carry their difference as link-credit, so a flow with a stale delivery-count is still correct.
	received     atomic.Uint32
	creditLimit  atomic.Uint32
	maxAnnounced atomic.Uint32 // the highest credit announced in any flow; written under the lock
	ceiling      atomic.Uint64 // see SetCeiling; with hasBound, or 0
	floor        atomic.Uint64 // likewise
	Draining     bool          // the drain flag of our flows
	Choked       bool          // our flows announce zero credit, but the peer may still use credit announced earlier
	echo         bool          // our next flow requests a flow from the peer
	inProgress   bool          // a multi-frame delivery is being received
	inSettled    bool
	arriving     atomic.Bool // inProgress, for other goroutines than the reader
	inID         Serial
	inFormat     uint32
	inState      *Raw // of that delivery, until it ends or is reported as discarded; see FlowProperties for the pointer
	// settlesSecond is set if either attach has the rcv-settle-mode second. A sender that has asked for it may repeat it in its transfers,
	// whatever the answer was.
	settlesSecond atomic.Bool

	// After Conn.Dismiss.
	ignoresCrossing bool // it leads to a coordinator, or the peer has detached it
	inDurable       bool // of the multi-frame delivery that is being received
	inSkipped       bool // the rest of a delivery is being discarded

	FlowProperties *Raw // a map for each of our flows, or nil; maintained by the owner. The pointer keeps Link small.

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

// traceable returns the part of a payload that a trace may show. l is nil if its attach was discarded, and may then be a secret link.
func (l *Link) traceable(payload []byte) []byte {
	if l == nil || l.Secret {
		return nil
	}
	return payload
}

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
		s.nameLink(l)
	case l.remoteAttached: // CFG R21
		return errorf(ErrCondInvalidField, "link name already attached: %s", a.Name)
	}
	l.remoteAttached = true
	l.remoteHandle, l.ignoresCrossing = a.Handle, a.Coordinator != nil
	l.noteSettleMode(a)
	if l.Role == RoleReceiver {
		l.received.Store(a.InitialDeliveryCount.V)
		l.creditLimit.Store(a.InitialDeliveryCount.V + l.creditLimit.Load())
		if l.ceiling.Load() != 0 {
			l.ceiling.Store(hasBound | uint64(a.InitialDeliveryCount.V))
		}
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

func (l *Link) noteSettleMode(a *Attach) {
	if a.RcvSettleMode.V == RcvSettleModeSecond {
		l.settlesSecond.Store(true)
	}
}

// recordOctets estimates the memory of a session, or of a link without its variable-length fields.
const recordOctets = 1 << 10

// attachOctets estimates the memory of a link that a peer has attached. The owner may keep the whole attach frame until it can
// answer.
func attachOctets(a *Attach) int { return recordOctets + a.VariableSize() }

// VariableSize returns the octets of all fields whose length the peer chooses.
func (a *Attach) VariableSize() int {
	n := len(a.Name) + len(a.Unsettled) + len(a.OfferedCapabilities) + len(a.DesiredCapabilities) + len(a.Properties)
	if s := a.Source; s != nil {
		n += len(s.Address.V) + len(s.ExpiryPolicy) + len(s.DynamicNodeProperties) + len(s.DistributionMode) + len(s.Filter) +
			len(s.DefaultOutcome) + len(s.Outcomes) + len(s.Capabilities)
	}
	if t := a.Target; t != nil {
		n += len(t.Address.V) + len(t.ExpiryPolicy) + len(t.DynamicNodeProperties) + len(t.Capabilities)
	}
	if c := a.Coordinator; c != nil {
		n += len(c.Capabilities)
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
	s.nameLink(l)
	return l
}

// Attach sends our attach, either first or in answer to the peer's. It fills in the name, handle, role and initial delivery count.
// It does nothing if the session has ended or the link has failed.
func (l *Link) Attach(a *Attach) {
	s := l.Session
	if s.Ended() || l.localDetached.Load() {
		return
	}
	l.noteSettleMode(a)
	s.keepOrder()
	l.handle = s.newHandle()
	l.localAttached = true
	s.byLocal.put(l.handle, l)
	a.Name, a.Handle, a.Role = l.Name, l.handle, l.Role
	if l.Role == RoleSender {
		a.InitialDeliveryCount = Some(uint32(l.deliveryCount))
	} else if holds := s.Conn.HoldsCredit; !l.remoteAttached && holds != nil && holds() {
		l.ceiling.Store(hasBound)
	}
	s.Conn.send(s.channel, a)
	if l.flowDue {
		l.flowDue = false
		l.FlowDue()
	}
}

// Detach sends our detach. The link is removed from the session once both ends have detached.
func (l *Link) Detach(closed bool, err *Error) {
	s := l.Session
	if !l.localAttached && !l.remoteAttached && !l.localDetached.Swap(true) { // the peer never learns of it
		s.freeName(l)
	}
	answersBeforeEnd := l.remoteDetached && s.endDeferred && !s.endSent.Load()
	if l.localDetached.Load() || !l.localAttached || (s.Ended() && !answersBeforeEnd) {
		return
	}
	l.sendDetach(closed, err)
	l.localDetached.Store(true)
	if l.remoteDetached {
		l.unregister()
	}
}

// BeginDetach closes a receiving link with an error, but still takes the transfers that the peer sends until it sees that. The owner gets
// [Handler.RemoteDetach] for the peer's answer, and calls [Link.Detach] as usual.
func (l *Link) BeginDetach(err *Error) {
	if l.localAttached && !l.localDetached.Load() && !l.Session.Ended() {
		l.sendDetach(true, err)
	}
}

func (l *Link) sendDetach(closed bool, err *Error) {
	if s := l.Session; !l.detachSent {
		s.Conn.Prepare()
		l.detachSent = true
		s.Conn.send(s.channel, &Detach{Handle: l.handle, Closed: closed, Error: err})
	}
}

// Fail closes the link because of a frame from the peer, and calls [Handler.LinkFailed]. If the owner has yet to answer the attach, Fail
// refuses it, so that the error also reaches a peer whose close is already on its way. Only the reader may call it, with the lock held.
func (l *Link) Fail(err *Error) {
	if l.localDetached.Load() {
		return
	}
	if !l.localAttached {
		l.Attach(&Attach{})
	}
	l.Detach(true, err)
	l.localDetached.Store(true)
	l.Session.Conn.h.LinkFailed(l, err)
}

// unregister frees the link's local handle and name.
func (l *Link) unregister() {
	s := l.Session
	s.byLocal.del(l.handle)
	s.freeHandles = append(s.freeHandles, l.handle)
	s.freeName(l)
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
	s.detachedBelow = max(s.detachedBelow, uint64(d.Handle)+1)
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
