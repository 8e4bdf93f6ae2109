package amqp

// Dismiss is Close for a peer that has done nothing wrong. The presettled deliveries that cross the close still reach the handler, because
// their sender takes them for sent. Unsettled ones are discarded, and their sender repeats them.
func (c *Conn) Dismiss(err *Error) {
	if !c.CloseSent() {
		c.state.Or(takesCrossing)
		c.sendClose(err)
	}
}

// handleCrossing handles a frame that the peer has sent before it saw the close of Dismiss. It runs in the reader without the lock.
func (c *Conn) handleCrossing(channel uint16, p Performative, payload []byte) {
	s := c.byRemote.get(uint32(channel))
	if s == nil {
		return
	}
	stop := false
	switch p := p.(type) {
	case *Transfer:
		stop = isTransactional(p.State) || c.handleCrossingTransfer(s, channel, p, payload) != nil
	case *Disposition:
		stop = isTransactional(p.State) // the commit of work that is discarded must not follow
	case *Detach: // the peer may reuse the handle
		if l := s.byRemote.get(p.Handle); l != nil {
			l.inAbandoned = true
		}
	case *End:
		s.inAbandoned = true
	}
	if stop {
		c.state.And(^takesCrossing)
	}
}

func (c *Conn) handleCrossingTransfer(s *Session, channel uint16, t *Transfer, payload []byte) *Error {
	l := s.byRemote.get(t.Handle)
	if l == nil || l.inAbandoned || s.inAbandoned {
		return nil
	}
	if !t.Settled.V && !(l.inProgress && l.inSettled) {
		l.inAbandoned = t.More || l.inProgress
		return nil
	}
	s.deliveryInit = false // the discarded deliveries leave gaps
	return c.handleTransfer(channel, t, payload)
}

func isTransactional(state Raw) bool {
	code, _ := StateCode(state)
	return code == CodeTransactionalState
}
