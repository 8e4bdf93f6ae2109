package router

import (
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// Dispositions, flows and detaches need no credit, so a peer can pile them up on a connection that many clients share. The router then
// reads that peer more slowly (QUEUE 3.9).

const (
	// congestedOutput is the unwritten output at which a shared connection is congested. Transfers stop well before that, at
	// outputHighWater.
	congestedOutput = 4 << 20
	// congestionQuantum is how many bytes a reader may add to congested connections between two waits.
	congestionQuantum = 64 << 10
	// congestionPause is the length of one wait.
	congestionPause = 100 * time.Millisecond
)

// congestion records the output that a batch has added to congested connections.
type congestion struct {
	to    *Conn // the last of them
	bytes int
}

// isCongested reports whether the connection is shared by clients and its peer is far behind.
func (c *lockedConn) isCongested() bool {
	return c.writing && c.eng.Pending() > congestedOutput && !c.dead && c.o.Role != RoleNormal
}

// noteCongestion attributes to a batch the output that was added since the last call, if the connection is congested.
func (c *lockedConn) noteCongestion(b *batch) {
	added := c.eng.Pending() - c.pendingSeen
	if c.pendingSeen += added; added > 0 && c.isCongested() {
		b.congestion = congestion{c.Conn, b.congestion.bytes + added}
	}
}

// isTrusted reports whether the peer is an embedded broker or an interior router. Unlike other peers, it does not stop reading on purpose.
func (c *Conn) isTrusted() bool {
	return c.o.Broker != "" || c.o.Role == RoleInterRouter || c.isUplink()
}

// awaitCongested slows a reader that keeps adding to a congested connection. It waits for a trusted peer until that has caught up, and
// for any other once. The reader of a router serves many clients and the routing protocol, so it waits only once, and only for a trusted
// peer. That of an embedded broker never waits, since the broker's output would grow instead.
func (c *connReader) awaitCongested() {
	to := c.b.congestion.to
	c.congestedBytes += c.b.congestion.bytes
	if c.b.congestion = (congestion{}); to == nil || c.congestedBytes < congestionQuantum {
		return
	}
	c.congestedBytes = 0
	if to == c.Conn || c.o.Broker != "" || (!c.isPaced() && !to.isTrusted()) {
		return
	}
	c.pause(func() {
		for to.awaitWrite(congestionPause) && c.isPaced() && to.isTrusted() && !c.isEnding() {
		}
	})
}

// awaitWrite waits, for at most limit, until a congested connection has ended its current write. It reports whether it was congested.
func (c *Conn) awaitWrite(limit time.Duration) bool {
	s := c.lock()
	if !s.isCongested() {
		s.unlock()
		return false
	}
	written := s.endOfWrite()
	s.unlock()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-written:
	case <-timer.C:
	}
	return true
}

// fitState returns the state for a disposition. One frame can give a long state to thousands of deliveries that each need a frame on this
// connection, so a congested one gets it without annotations, and with only the start of an error.
func (c *lockedConn) fitState(state amqp.Raw) amqp.Raw {
	if len(state) <= maxShortOutcome || c.eng.Pending() <= congestedOutput || c.o.Role == RoleNormal {
		return state
	}
	c.r.logf("ROUTER_CORE", Warning, "[C%d] The connection is congested, so a delivery state of %d bytes is shortened", c.o.ID, len(state))
	switch code, _ := amqp.StateCode(state); {
	case code == amqp.CodeRejected:
		e, _ := amqp.StateFields(state)
		first, second := amqp.StateFields(e)
		if condition, ok := first.Text(); ok && len(condition) <= maxShortOutcome/4 {
			description, _ := second.Text()
			return rejection(amqp.Symbol(condition), strings.ToValidUTF8(string(description[:min(len(description), maxShortOutcome/2)]), ""))
		}
	case code == amqp.CodeTransactionalState:
	case !isTerminal(code):
		return nil
	}
	return queuelink.Shortened(state)
}
