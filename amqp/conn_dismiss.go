package amqp

// Dismiss is Close for a peer that has done nothing wrong. The dispositions and presettled deliveries that cross the close still reach the
// handler, because their sender takes them for sent. Unsettled ones are discarded, and their sender repeats them.
// So is any commit, which may depend on them.
func (c *Conn) Dismiss(err *Error) {
	if !c.CloseSent() {
		c.state.Or(takesCrossing)
		c.sendClose(err)
	}
}

// Seal treats the peer's frames as after Dismiss, while ours are still sent. With nonDurable, unsettled messages that lack the durable flag
// also reach the handler.
func (c *Conn) Seal(nonDurable bool) {
	if nonDurable {
		c.state.Or(takesNonDurable)
	}
	if !c.CloseSent() {
		c.state.Or(takesCrossing)
	}
}

// Mute ends our output as a close does, but without that frame. The owner then closes or half-closes the socket.
func (c *Conn) Mute() {
	c.Prepare()
	c.state.Or(closeSent)
}

// handleCrossing handles a frame after Dismiss or Seal. It runs in the reader without the lock.
func (c *Conn) handleCrossing(channel uint16, p Performative, payload []byte) {
	s := c.byRemote.get(uint32(channel))
	if s == nil || s.ignoresCrossing {
		return
	}
	switch p := p.(type) {
	case *Transfer:
		if l := s.byRemote.get(p.Handle); l != nil && !l.ignoresCrossing {
			s.ignoresCrossing = c.handleCrossingTransfer(l, channel, p, payload) != nil
		}
	case *Disposition:
		s.ignoresCrossing = c.handleDisposition(channel, p) != nil
	case *Detach: // the peer may reuse the handle
		if l := s.byRemote.get(p.Handle); l != nil {
			l.ignoresCrossing = true
		}
	case *End:
		s.ignoresCrossing = true
	}
}

func (c *Conn) handleCrossingTransfer(l *Link, channel uint16, t *Transfer, payload []byte) *Error {
	if l.inSkipped || !c.isSentOnce(l, t, payload) {
		if l.inSkipped = t.More && !t.Aborted; !l.inProgress {
			return nil
		}
		t, payload = &Transfer{Handle: t.Handle, Aborted: true}, nil // the handler has its start
	}
	l.Session.deliveryInit = false // the discarded deliveries leave gaps
	return c.handleTransfer(channel, t, payload)
}

// isSettled reports whether a frame belongs to a delivery that is presettled, or counts as such.
func (c *Conn) isSettled(l *Link, t *Transfer) bool {
	return t.Settled.V || (l.inProgress && l.inSettled) || (c.CountsAsSettled != nil && c.CountsAsSettled(l, t))
}

// isSentOnce reports whether a frame belongs to a delivery that the peer will not repeat on its next connection.
func (c *Conn) isSentOnce(l *Link, t *Transfer, payload []byte) bool {
	switch {
	case c.isSettled(l, t):
		return true
	case c.state.Load()&takesNonDurable == 0:
		return false
	case l.inProgress:
		return !l.inDurable
	}
	return !IsDurable(payload)
}
