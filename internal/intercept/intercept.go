// Package intercept is the contract for an amqp.Handler that stands between a connection's engine
// and its owner. The router and the broker own connections in different ways, so a feature that
// both need is written once, as such a handler. A connection without the feature pays nothing for
// it.
package intercept

import "qdrouter/amqp"

// A Host gives an interceptor access to its connection. The connection's owner, a router or a
// broker, implements it.
type Host interface {
	// Do calls f with the connection's lock held, and then writes its output. It does nothing if
	// the connection has ended. The caller must hold no lock.
	Do(f func())
	// Closing reports whether the owner has begun to close the connection. The caller holds the
	// lock.
	Closing() bool
	// FailTransaction makes the commit of the peer's transaction id fail with the given reason.
	// Only the connection's reader goroutine may call it, with the connection's lock held.
	FailTransaction(id, reason string)
}

// Next is the handler to which an interceptor passes the frames. An interceptor embeds it.
type Next struct{ amqp.Handler }

// Discarded implements amqp.DiscardHandler. It passes the call on if the next handler implements
// that interface too.
func (n Next) Discarded(state amqp.Raw) {
	if h, ok := n.Handler.(amqp.DiscardHandler); ok {
		h.Discarded(state)
	}
}

// WriteLater makes the owner write the output of a session when the current read has been handled.
// Only the reader may call it, with the lock held.
func (n Next) WriteLater(s *amqp.Session) { n.SessionFlow(s) }
