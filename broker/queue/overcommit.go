package queue

// InCredit reports whether the sender's next message is covered by credit, including revoked credit
// that the peer may not know about yet.
func (s *Sender) InCredit() bool { return s.reserved > 0 }

// issued returns the credit that all senders currently hold.
func (g *Budget) issued() int64 { return g.reserved - g.revoked }

// HasIssued reports whether a sender holds credit.
func (g *Budget) HasIssued() bool { return g.issued() > 0 }

// balanceOvercommitted issues and revokes credit when the senders together may hold more credit
// than the queue has space (Overcommit), and flow control has not stopped them. Active senders
// share the free space equally, regardless of the credit that other senders hold. Any other sender
// gets a share of the space that no credit covers yet. Each gets at least one credit while the
// queue has space.
func (g *Budget) balanceOvercommitted(b []*Sender, room, now int64) []*Sender {
	g.full = room <= 0
	if now-g.lastIdleCheck >= idleCreditTimeout {
		g.lastIdleCheck = now
		b = g.trimIdle(b, room, now)
	}
	for n := g.waiting.len(); n > 0 && (!g.full || g.HardLimit); n-- {
		s := g.waiting.pop()
		share := (room - g.issued()) / int64(n)
		switch {
		case g.ignoresSpace(s):
			share = s.Capacity
		case g.full:
			g.waiting.push(s)
			continue
		case s.active:
			share = room / int64(g.active)
		}
		s.window = min(max(1, share), s.Capacity)
		b = g.addCredit(b, s, s.creditWanted(), now)
	}
	return b
}

// ignoresSpace reports whether s gets credit even while the queue is full, because its messages are
// then refused instead of waiting for space.
func (g *Budget) ignoresSpace(s *Sender) bool { return g.HardLimit && s.Refusable }

// trimIdle reduces the credit of idle senders: to none at a full queue, or to one if the credit
// issued exceeds room by more than one per sender. It appends those senders to b. It also marks
// idle senders inactive, and frees their revoked credit after revokeTimeout.
func (g *Budget) trimIdle(b []*Sender, room, now int64) []*Sender {
	excess := g.issued()-int64(len(g.senders)) > room
	for _, s := range g.senders {
		if now-s.lastChange < idleCreditTimeout {
			continue
		}
		g.setActive(s, false)
		if now-s.lastChange >= revokeTimeout {
			s.unconfirmed = 0
			g.setLimit(s, s.limit, s.credit())
		}
		switch {
		case g.ignoresSpace(s):
		case g.full:
			b = g.revoke(b, s, now)
		case excess && s.credit() > 1:
			s.window, s.lastChange = 1, now
			g.setLimit(s, s.deliveryCount+1, s.reserved)
			b = append(b, s)
		}
	}
	return b
}

// setActive sets s.active and keeps the count of active senders consistent.
func (g *Budget) setActive(s *Sender, active bool) {
	switch {
	case active && !s.active:
		g.active++
	case !active && s.active:
		g.active--
	}
	s.active = active
}

// Lend gives up to most credits to a sender that has none, regardless of the queue's free space. It
// reports whether the caller must send a flow.
func (g *Budget) Lend(s *Sender, most, now int64) bool {
	credit := min(most, s.Capacity-s.unsettled)
	if credit <= 0 || s.credit() > 0 {
		return false
	}
	g.setLimit(s, s.deliveryCount+uint32(credit), max(s.reserved, credit))
	s.lastChange = now
	return true
}
