package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/router/internal/external"
)

// This file applies what package clientrule knows about a client's library to its connection.

// recognizeLibrary completes the peer's traits at its first begin, before it can have a link.
func (fh frameHandler) recognizeLibrary(first *amqp.Begin) {
	peer := *fh.remote.Load()
	peer.hasBegun = true
	peer.traits = clientrule.TraitsOf(fh.locked.eng.Remote, first)
	peer.isProton = peer.traits.SurvivesAbort
	peer.readsOneDisposition = fh.servesClients() && !peer.product.IsBroker && !peer.traits.TakesEarlyOutcome
	fh.remote.Store(&peer)
}

// undeliveredFor returns the setting that applies to a peer of the given product. A broker would
// discard a rejected message, or make it a dead letter, so it keeps released and modified.
func (o *ConnOptions) undeliveredFor(product external.Product) clientrule.Undelivered {
	if product.IsBroker {
		return clientrule.RejectForNone
	}
	return o.Undelivered
}

// rejectsUndelivered reports whether a sender on this connection gets a rejection instead of
// released or modified (RT F54a). isRouted says that its link takes a link route.
func (c *Conn) rejectsUndelivered(isRouted bool) bool {
	peer := c.remote.Load()
	return peer.undelivered.Rejects(peer.traits, isRouted)
}

// Undelivered implements brokerconn.Supervisor.
func (v *Visitor) Undelivered() clientrule.Undelivered {
	return v.o.undeliveredFor(external.ProductOf(v.properties))
}
