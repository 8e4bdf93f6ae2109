package amqp

import "sync/atomic"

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

// RequestEcho schedules a flow that asks the peer for its own.
func (l *Link) RequestEcho() {
	l.echo = true
	l.FlowDue()
}

// SetLimit lets the sending peer send until its delivery-count reaches limit, which may revoke credit. It schedules a flow if the
// limit changed.
func (l *Link) SetLimit(limit Serial) {
	before, floor := Serial(l.creditLimit.Swap(uint32(limit))), l.floor.Load()
	belowFloor := floor != 0 && before.Before(Serial(floor)) && limit.Before(Serial(floor))
	if before != limit && !belowFloor {
		l.FlowDue()
	}
}

// Limit returns the delivery-count up to which the sending peer may send.
func (l *Link) Limit() Serial { return Serial(l.creditLimit.Load()) }

// Overdrawn reports whether more deliveries have arrived than there was credit for. Some peers use unsigned arithmetic: deliveries
// in flight when credit is revoked leave them with unlimited credit, until another flow corrects it.
func (l *Link) Overdrawn() bool {
	return l.announcedLimit().Before(l.Received())
}

// CreditOut returns the credit that the sending peer has.
func (l *Link) CreditOut() uint32 {
	return uint32(max(Serial(l.creditLimit.Load()).Diff(Serial(l.received.Load())), 0))
}

// Received returns the delivery-count of a receiving link.
func (l *Link) Received() Serial { return Serial(l.received.Load()) }

// hasBound marks a value of Link.ceiling or Link.floor.
const hasBound = 1 << 32

// SetCeiling gives the peer no credit beyond a delivery-count, whatever has been granted. It schedules a flow if that changes the
// peer's credit.
func (l *Link) SetCeiling(ceiling Opt[Serial]) { l.setBound(&l.ceiling, ceiling) }

// SetFloor is the opposite of SetCeiling, which takes precedence.
func (l *Link) SetFloor(floor Opt[Serial]) { l.setBound(&l.floor, floor) }

func (l *Link) setBound(bound *atomic.Uint64, count Opt[Serial]) {
	before := l.announcedLimit()
	if count.Set {
		bound.Store(hasBound | uint64(count.V))
	} else {
		bound.Store(0)
	}
	if l.announcedLimit() != before {
		l.FlowDue()
	}
}

// Announced returns CreditOut as the floor and the ceiling leave it.
func (l *Link) Announced() uint32 { return uint32(max(l.announcedLimit().Diff(l.Received()), 0)) }

func (l *Link) announcedLimit() Serial {
	limit := l.Limit()
	if floor := l.floor.Load(); floor != 0 && limit.Before(Serial(floor)) {
		limit = Serial(floor)
	}
	if ceiling := l.ceiling.Load(); ceiling != 0 {
		if count := l.Received(); Serial(ceiling).Diff(count) < limit.Diff(count) {
			return Serial(ceiling)
		}
	}
	return limit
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
	if t.RcvSettleMode.V == RcvSettleModeSecond && !t.Settled.V && !(l.inProgress && l.inSettled) && !l.settlesSecond.Load() { // CFG R24
		return errorf(ErrCondInvalidField, "rcv-settle-mode second on a transfer of a link with the mode first")
	}
	if l.inProgress {
		if t.MessageFormat.Set && t.MessageFormat.V != l.inFormat && !t.Aborted { // CFG R24
			return errorf(ErrCondInvalidField, "invalid message-format for a continuation transfer")
		}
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
		if t.DeliveryTag == nil && !t.Settled.V && !t.Aborted && !c.cfg.AllowNoTag { // CFG R24; the tag of a settled delivery identifies nothing
			return errorf(ErrCondInvalidField, "delivery-tag required on initial transfer")
		}
		l.inFormat = t.MessageFormat.V
		s.deliveryInit = true
		s.deliveryID = did + 1
		if l.localDetached.Load() {
			l.inID, l.inSettled, l.inProgress = did, t.Settled.V, t.More && !t.Aborted
			if c.isSettled(l, t) && !t.Aborted && c.NoteSettledDiscard != nil {
				c.NoteSettledDiscard(l)
			}
			c.reportDiscard(t)
			c.renewWindowAfterDiscard(s)
			return nil // sent before the peer saw our detach
		}
		dc := l.received.Load()
		if l.exceedsOverdraft(Serial(dc).Diff(l.announcedLimit())) { // CFG R25
			l.inID, l.inSettled, l.inProgress = did, t.Settled.V, t.More && !t.Aborted
			c.reportDiscard(t)
			c.failOverrun(l)
			return nil
		}
		l.received.Store(dc + 1)
		l.inID = did
		l.inSettled, l.inDurable = t.Settled.V, t.More && IsDurable(payload)
	}
	if more := t.More && !t.Aborted; more != l.inProgress {
		l.inProgress = more
		l.arriving.Store(more)
	}
	if l.localDetached.Load() {
		if t.State == nil && l.inState != nil {
			t.State = *l.inState
		}
		l.inState = nil
		c.reportDiscard(t)
		c.renewWindowAfterDiscard(s)
		return nil
	}
	if !l.inProgress {
		l.inState = nil
	} else if t.State != nil && l.inState == nil {
		l.inState = new(t.State.Clone())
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

// A DiscardHandler is a [Handler] that is notified of deliveries which the engine drops, as a whole or from some frame on, because
// their link is detached. Such a delivery may belong to a transaction, which then must not commit. Discarded is called with the lock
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

// failOverrun detaches a link whose peer sends without credit.
func (c *Conn) failOverrun(l *Link) {
	c.h.Flush()
	c.h.Lock()
	defer c.h.Unlock()
	l.Fail(&Error{Condition: ErrCondTransferLimitExceeded, Description: "transfer without link credit"})
}

// IsArriving reports whether a delivery has started and lacks its last frame.
func (l *Link) IsArriving() bool { return l.arriving.Load() && l.Attached() }
