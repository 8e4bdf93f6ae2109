package queue

import "slices"

// A Budget divides the free space of a queue among its senders as link credit. Without Overcommit,
// a message within credit always fits, so none is refused for MaxCount. The zero value has no
// senders.
//
// A receiver may revoke credit (AMQP 1.0 part 2 §2.6.7), but messages in flight may already have
// used it. The space of revoked credit therefore stays reserved until the peer confirms the
// revocation, or for ten seconds, because not every client replies.
//
// Some clients compute credit without a sign, so revoking it while messages are in flight gives
// them endless credit. A stopped queue therefore revokes a sender's credit only after that sender
// has been quiet for a while. Until then, the caller must withhold the outcomes of its messages,
// which makes the sender pause by itself.
type Budget struct {
	// Overcommit gives every sender credit while the queue has space, however much credit the other
	// senders hold. A message within credit may then find the queue full, and the caller has to
	// keep it until there is space.
	Overcommit bool
	// HardLimit, with Overcommit, gives credit to senders with [Sender.Refusable] even while the
	// queue is full. The caller then refuses their messages instead of keeping them until there is
	// space.
	HardLimit bool

	full          bool // the last Balance found no space
	stopped       bool
	active        int32 // senders that have sent recently
	senders       []*Sender
	waiting       senderList  // senders that need more credit
	idlers        *senderList // idle senders that lost their unused credit and wait for a new one; nil until there is one
	probes        int32       // idle senders that hold one credit again, in case they resume sending
	recentSize    uint32      // a decaying maximum of the sizes of recent messages, in bytes
	reserved      int64       // messages that may still arrive, in flight or within credit
	revoked       int64       // the part of reserved that is covered only by revoked credit
	lastIdleCheck int64       // when the senders were last checked for idleness
}

// A Sender is the credit state of one link that sends to the queue. Its counts follow the link's
// delivery-count, which is a serial number.
type Sender struct {
	Capacity int64 // bounds the sum of its credit and its unsettled messages
	// Refusable means that the sender's messages may be refused at a full queue instead of waiting
	// for space: the sender is anonymous and, if a router carries its messages to this queue, no
	// other shard has space. See Budget.HardLimit.
	Refusable bool

	deliveryCount uint32
	limit         uint32 // the delivery-count up to which it has credit
	window        int64  // the most credit that it gets at a time
	active        bool   // it has sent recently
	unsettled     int64
	reserved      int64 // messages that may still arrive, under any credit that it was given
	unconfirmed   int   // revocations that the peer has not confirmed yet
	lastChange    int64 // when it last got, used or lost credit
	idle          bool  // it did not use its credit in time, and has sent nothing since
	waiting       bool  // it waits for credit, in Budget.waiting or Budget.idlers
	position      int   // index in Budget.senders
	attached      bool
}

// Timeouts, in milliseconds.
const (
	quietTimeout      = 200   // after this long without a message, a sender is assumed to have none in flight
	idleCreditTimeout = 1000  // after this long, unused credit goes to the senders that wait for credit
	revokeTimeout     = 10000 // after this long, the peer is assumed to know that its credit was revoked
)

// Credit returns the link-credit to send to the peer.
func (s *Sender) Credit() uint32 { return uint32(s.credit()) }

// Unsettled returns how many of the sender's messages have no outcome yet.
func (s *Sender) Unsettled() int64 { return s.unsettled }

func (s *Sender) credit() int64 { return int64(max(0, int32(s.limit-s.deliveryCount))) }

// creditWanted returns how much more credit the sender could use.
func (s *Sender) creditWanted() int64 { return min(s.window, s.Capacity-s.unsettled) - s.credit() }

// Attach adds a sender, without credit, at the initial delivery-count of its link. It resets all of
// s except Capacity and Refusable. now is in milliseconds, as in all methods of Budget.
func (g *Budget) Attach(s *Sender, deliveryCount uint32, now int64) {
	*s = Sender{Capacity: s.Capacity, Refusable: s.Refusable, window: s.Capacity, deliveryCount: deliveryCount, limit: deliveryCount,
		lastChange: now, position: len(g.senders), attached: true}
	g.senders = append(g.senders, s)
	g.addToWaitList(s)
}

// Detach removes a sender and frees its reserved space. No more messages may arrive from it.
func (g *Budget) Detach(s *Sender) {
	if !s.attached {
		return
	}
	last := len(g.senders) - 1
	g.senders[s.position], g.senders[last].position = g.senders[last], s.position
	g.senders[last] = nil
	g.senders = g.senders[:last]
	g.addToTotals(s, -1)
	g.setActive(s, false)
	if s.waiting {
		g.waiting.remove(s)
		g.idlers.remove(s)
	}
	s.attached = false
}

// Received records that a message has arrived from s. Its space is no longer reserved: the queue
// counts it from now on.
func (g *Budget) Received(s *Sender, now int64) {
	s.unsettled++
	s.lastChange = now
	g.setIdle(s, false)
	g.setActive(s, true)
	g.advanceDeliveryCount(s, 1)
}

// NoteSize records the size of a message that has arrived, in bytes.
func (g *Budget) NoteSize(size uint32) { g.recentSize = max(size, g.recentSize-g.recentSize/16) }

// RecentSize returns a decaying maximum of the sizes of recent messages, in bytes, or 0 if none has
// arrived.
func (g *Budget) RecentSize() int64 { return int64(g.recentSize) }

// Settled records that n messages of s were settled, which may put s on the wait list for credit.
func (g *Budget) Settled(s *Sender, n int64) {
	s.unsettled -= n
	g.addToWaitList(s)
}

// Heard handles a flow frame from the sender, with its delivery-count and link-credit. The frame
// confirms one revocation. Once all are confirmed and both ends agree on the credit, the space of
// the revoked credit is freed.
func (g *Budget) Heard(s *Sender, deliveryCount, linkCredit uint32) {
	if n := int32(deliveryCount - s.deliveryCount); n > 0 { // the sender has drained credit
		g.advanceDeliveryCount(s, n)
	}
	if s.unconfirmed > 0 {
		s.unconfirmed--
	}
	if s.unconfirmed == 0 && deliveryCount+linkCredit == s.limit {
		g.setLimit(s, s.limit, s.credit())
	}
}

// Reserved returns how many messages may still arrive under the credit that was issued.
func (g *Budget) Reserved() int64 { return g.reserved }

// Waits reports whether a sender waits for credit, or holds credit that is to be revoked because
// the queue is stopped or full. Balance must then also be called periodically.
func (g *Budget) Waits() bool {
	if g.stopped {
		return g.reserved > g.revoked
	}
	return g.waiting.len()+g.idlers.len() > 0 || (g.full && g.issued() > 0)
}

// Balance issues and revokes credit, and appends to b the senders whose credit has changed. The
// caller must send each a flow with its Credit, with echo set if that is 0. Call Balance after
// messages have arrived, left or been settled; it is cheap when there is nothing to do. room is the
// queue's free space in messages, stopped says whether flow control has stopped its senders, and
// now is in milliseconds.
func (g *Budget) Balance(b []*Sender, room int64, stopped bool, now int64) []*Sender {
	if stopped {
		if !g.stopped || now-g.lastIdleCheck >= quietTimeout {
			g.stopped, g.lastIdleCheck = true, now
			for _, s := range g.senders {
				if now-s.lastChange >= quietTimeout {
					b = g.revoke(b, s, now)
				}
			}
		}
		return b
	}
	g.stopped = false
	if g.Overcommit {
		return g.balanceOvercommitted(b, room, now)
	}
	b = g.shareFreeSpace(b, room, now)
	if g.Waits() && now-g.lastIdleCheck >= idleCreditTimeout {
		g.lastIdleCheck = now
		b = g.reclaimIdle(b, now)
	}
	return b
}

// shareFreeSpace gives each waiting sender its share of the unreserved space. Idle senders get one
// credit each, and together no more than half of the space. It appends the senders that got credit
// to b.
func (g *Budget) shareFreeSpace(b []*Sender, room, now int64) []*Sender {
	for n := g.waiting.len(); n > 0 && (room > g.reserved || g.revoked > 0); n-- {
		s := g.waiting.pop()
		if s.idle {
			s.waiting = false
			g.addToWaitList(s)
			continue
		}
		free := max(0, room-g.reserved)
		share := free / int64(n)
		if free > 0 {
			share = max(1, share)
		}
		// The space of credit that was revoked from s is still reserved, so s can have it again.
		b = g.addCredit(b, s, min(s.creditWanted(), share+s.reserved-s.credit()), now)
	}
	for n := g.idlers.len(); n > 0 && room > g.reserved && int64(g.probes) < max(1, room/2); n-- {
		b = g.addCredit(b, g.idlers.pop(), 1, now)
	}
	return b
}

// addCredit gives more credits to s, which the caller has taken off its wait list, and appends s to
// b if more is positive. It puts s back on a wait list if it still needs credit.
func (g *Budget) addCredit(b []*Sender, s *Sender, more, now int64) []*Sender {
	s.waiting = false
	if more > 0 {
		credit := s.credit() + more
		g.setLimit(s, s.deliveryCount+uint32(credit), max(s.reserved, credit))
		s.lastChange = now
		b = append(b, s)
	}
	g.addToWaitList(s)
	return b
}

// reclaimIdle revokes the credit of idle senders if another sender has none, and appends them to b.
// It then also frees the space of revocations that have been unconfirmed for revokeTimeout.
func (g *Budget) reclaimIdle(b []*Sender, now int64) []*Sender {
	waiting := g.waiting.senders[g.waiting.first:]
	if g.idlers.len() == 0 && !slices.ContainsFunc(waiting, func(s *Sender) bool { return s.credit() == 0 }) {
		return b
	}
	for _, s := range g.senders {
		if s.unconfirmed > 0 && now-s.lastChange >= revokeTimeout {
			s.unconfirmed = 0
			g.setLimit(s, s.limit, s.credit())
		}
		if now-s.lastChange >= idleCreditTimeout && s.credit() > 0 {
			g.setIdle(s, true)
			b = g.revoke(b, s, now)
		}
	}
	return b
}

// Revoke takes all credit from s although messages may be in flight, and reports whether it had
// any. The caller must then send a flow.
func (g *Budget) Revoke(s *Sender, now int64) bool { return len(g.revoke(nil, s, now)) > 0 }

// revoke takes all credit from s, which then waits for new credit, and appends s to b if it had
// any. The space stays reserved.
func (g *Budget) revoke(b []*Sender, s *Sender, now int64) []*Sender {
	if s.credit() > 0 {
		g.setLimit(s, s.deliveryCount, s.reserved)
		s.unconfirmed++
		s.lastChange = now
		b = append(b, s)
	}
	g.addToWaitList(s)
	return b
}

// addToWaitList makes s wait for credit if it has none, or has used half of its window.
func (g *Budget) addToWaitList(s *Sender) {
	n := s.creditWanted()
	switch {
	case s.waiting || !s.attached || n <= 0:
	case s.idle && s.credit() == 0:
		s.waiting = true
		if g.idlers == nil {
			g.idlers = &senderList{}
		}
		g.idlers.push(s)
	case !s.idle && (2*n >= s.window || s.credit() == 0):
		s.waiting = true
		g.waiting.push(s)
	}
}

// setIdle sets s.idle and keeps the budget's totals consistent.
func (g *Budget) setIdle(s *Sender, idle bool) {
	if s.idle != idle {
		g.addToTotals(s, -1)
		s.idle = idle
		g.addToTotals(s, 1)
	}
}

// advanceDeliveryCount records that s has used n credits, frees their reserved space, and puts s on
// a wait list if it needs more.
func (g *Budget) advanceDeliveryCount(s *Sender, n int32) {
	g.addToTotals(s, -1)
	s.deliveryCount += uint32(n)
	s.reserved = max(0, s.reserved-int64(n))
	g.addToTotals(s, 1)
	g.addToWaitList(s)
}

// setLimit sets the delivery-count up to which s has credit, and how many messages may still arrive
// from it under this or earlier credit.
func (g *Budget) setLimit(s *Sender, limit uint32, reserved int64) {
	g.addToTotals(s, -1)
	s.limit, s.reserved = limit, reserved
	g.addToTotals(s, 1)
}

// addToTotals adds the state of s to the budget's totals, or with sign -1 subtracts it.
func (g *Budget) addToTotals(s *Sender, sign int64) {
	g.reserved += sign * s.reserved
	g.revoked += sign * (s.reserved - s.credit())
	if s.idle && s.credit() > 0 {
		g.probes += int32(sign)
	}
}

// A senderList is a FIFO queue of senders. A nil list is empty.
type senderList struct {
	senders []*Sender
	first   int
}

func (l *senderList) len() int {
	if l == nil {
		return 0
	}
	return len(l.senders) - l.first
}

func (l *senderList) push(s *Sender) {
	if len(l.senders) == cap(l.senders) && l.first > len(l.senders)/2 {
		n := copy(l.senders, l.senders[l.first:])
		clear(l.senders[n:])
		l.senders, l.first = l.senders[:n], 0
	}
	l.senders = append(l.senders, s)
}

// pop removes and returns the first sender. The list must not be empty.
func (l *senderList) pop() *Sender {
	s := l.senders[l.first]
	l.senders[l.first] = nil
	l.first++
	if l.first == len(l.senders) {
		l.senders, l.first = l.senders[:0], 0
	}
	return s
}

func (l *senderList) remove(s *Sender) {
	if l == nil {
		return
	}
	if i := slices.Index(l.senders, s); i >= 0 {
		l.senders = slices.Delete(l.senders, i, i+1)
	}
}
