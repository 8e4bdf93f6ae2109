package clientid

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/gate"
)

// maxToken bounds the token that identifies the connection in a request for a client id, in bytes,
// because every router on the request's path keeps it.
const maxToken = 128

// A Link is the link on which another router has sent a request for a unique client id. It forwards
// no request back to that router.
type Link interface {
	Forwarder
	// ComesFrom reports whether the link's peer is the edge router of a host.
	ComesFrom(queuelink.Host) bool
	// Grant grants the client id, by answering the attach.
	Grant()
	// End detaches the link. err may be nil.
	End(err *amqp.Error)
}

// A Remote is a request for a unique client id from another router's client.
type Remote struct {
	r      *Registry
	link   Link
	claim  tableClaim // the entry in the table, if this router decides on client ids
	detach func()     // ends the link to the next router, if this router only relays the request

	answered, ended bool
}

// Accept handles another router's request for a unique client id, which is in the properties of the
// link l. It decides the request if that is this router's task, and otherwise passes it on. vouched
// says whether policy lets the other router make the request.
func (r *Registry) Accept(l Link, properties amqp.Raw, vouched bool) *Remote {
	x := &Remote{r: r, link: l}
	switch claim, host, ok := queuelink.ParseIDClaim(properties); {
	case !ok || len(claim.Tenant)+len(claim.ID) > MaxLength || len(claim.Token) > maxToken:
		x.end(&amqp.Error{Condition: amqp.ErrCondInvalidField, Description: "the link states no valid claim for a client id"})
	case !vouched:
		x.end(gate.ErrUnauthorized)
	case r.replaces(host) && l.ComesFrom(r.registrar): // the registrar has decided among its own clients
		r.provisional[x] = struct{}{}
		x.answer(nil)
	case r.replaces(host) && x.sendTo(r.registrar, claim):
		if !x.ended {
			r.provisional[x] = struct{}{}
		}
	case !x.sendTo(host, claim):
		x.end(queuelink.ErrNoRoute)
	case !x.ended && r.isOwnHost(host) && r.names != nil && r.names.IsSite(host): // this site decides only until a hub can
		r.provisional[x] = struct{}{}
	}
	return x
}

// replaces reports whether the registrar takes the claims for a host. A router that has not yet
// learned of a higher-ranking host addresses a site. The redirected claim names
// the registrar, so no other router redirects it again.
func (r *Registry) replaces(host queuelink.Host) bool {
	return r.registrar != "" && r.names.IsSite(host) && !r.names.IsSite(r.registrar)
}

// sendTo enters a claim in the table if host is at this router, and otherwise passes it on. It
// returns false if there is no path.
func (x *Remote) sendTo(host queuelink.Host, claim queuelink.IDClaim) bool {
	if !x.r.isOwnHost(host) {
		x.detach = x.link.Forward(host, &claim, x.answer)
		return x.detach != nil
	}
	x.claim = tableClaim{IDClaim: claim, answer: x.answerFromTable}
	x.r.table.submit(&x.claim)
	return true
}

// Release ends a request for a client id, and frees the id, after the other router has detached or
// lost the link that carried the request.
func (x *Remote) Release() {
	x.end(nil)
	x.r.table.release(&x.claim)
}

// answerFromTable passes the table's decision to the client's router. A challenge ends the link,
// but the holder retains the id for timing.IDDefence, so that its router can claim it again.
func (x *Remote) answerFromTable(err *amqp.Error) {
	if (err != queuelink.ErrIDContested && err != queuelink.ErrIDWanted) || !x.answered {
		x.answer(err)
		return
	}
	x.r.host.After(grace, func() { // a detach that crossed the challenge would look like the reply to it
		if !x.ended {
			x.end(err)
			x.r.host.After(timing.IDDefence, func() { x.r.table.release(&x.claim) })
		}
	})
}

// answer grants the client id to the other router's client, or ends the request's link with err.
func (x *Remote) answer(err *amqp.Error) {
	if err != nil {
		x.end(err)
	} else {
		x.answered = true
		x.link.Grant()
	}
}

func (x *Remote) end(err *amqp.Error) {
	if x.ended {
		return
	}
	x.answered, x.ended = true, true
	delete(x.r.provisional, x)
	x.link.End(err)
	if x.detach != nil {
		x.detach()
	}
}
