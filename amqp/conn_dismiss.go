package amqp

// Dismiss is Close for a peer that has done nothing wrong. The presettled deliveries that cross the close still reach the handler, because
// their sender takes them for sent. Unsettled ones are discarded, and their sender repeats them. So is any commit, which may depend on them.
func (c *Conn) Dismiss(err *Error) {
	if !c.CloseSent() {
		c.state.Or(takesCrossing)
		c.sendClose(err)
	}
}

// handleCrossing handles a frame that the peer has sent before it saw the close of Dismiss. It runs in the reader without the lock.
func (c *Conn) handleCrossing(channel uint16, p Performative, payload []byte) {
	s := c.byRemote.get(uint32(channel))
	if s == nil || s.ignoresCrossing {
		return
	}
	switch p := p.(type) {
	case *Transfer:
		if l := s.byRemote.get(p.Handle); l != nil && !l.ignoresCrossing && c.handleCrossingTransfer(l, channel, p, payload) != nil {
			c.state.And(^takesCrossing)
		}
	case *Detach: // the peer may reuse the handle
		if l := s.byRemote.get(p.Handle); l != nil {
			l.ignoresCrossing = true
		}
	case *End:
		s.ignoresCrossing = true
	}
}

func (c *Conn) handleCrossingTransfer(l *Link, channel uint16, t *Transfer, payload []byte) *Error {
	if l.inSkipped || !(t.Settled.V || (l.inProgress && l.inSettled)) {
		if l.inSkipped = t.More && !t.Aborted; !l.inProgress {
			return nil
		}
		t, payload = &Transfer{Handle: t.Handle, Aborted: true}, nil // the handler has its start
	}
	l.Session.deliveryInit = false // the discarded deliveries leave gaps
	return c.handleTransfer(channel, t, payload)
}
