package clientid

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/gate"
)

// maxToken bounds the token of a claim, in bytes, because every router on its way keeps it.
const maxToken = 128

// A Link is the link on which another router has brought a claim. It forwards no claim back to that
// router.
type Link interface {
	Forwarder
	// Grant answers the attach.
	Grant()
	// End detaches the link. err may be nil.
	End(err *amqp.Error)
}

// A Remote is a request for a unique client id from another router's client.
type Remote struct {
	r      *Registry
	link   Link
	claim  tableClaim // the entry in the table, if this router is the registrar
	detach func()     // ends the link towards the registrar, if this router only relays the claim

	answered, ended bool
}

// Accept submits the claim in the properties of a link to the table, or passes it on towards the
// registrar. vouched says whether the gate lets the other router state it.
func (r *Registry) Accept(l Link, properties amqp.Raw, vouched bool) *Remote {
	x := &Remote{r: r, link: l}
	switch claim, host, ok := queuelink.ParseIDClaim(properties); {
	case !ok || len(claim.Tenant)+len(claim.ID) > MaxLength || len(claim.Token) > maxToken:
		x.end(&amqp.Error{Condition: amqp.ErrCondInvalidField, Description: "the link states no valid claim for a client id"})
	case !vouched:
		x.end(gate.ErrUnauthorized)
	case r.isOwnHost(host):
		x.claim = tableClaim{IDClaim: claim, answer: x.answerFromTable}
		r.table.submit(&x.claim)
	default:
		x.detach = l.Forward(host, &claim, x.answer)
		if x.detach == nil {
			x.end(queuelink.ErrNoRoute)
		}
	}
	return x
}

// Release ends a claim whose link the other router has detached or lost.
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
	x.link.End(err)
	if x.detach != nil {
		x.detach()
	}
}
