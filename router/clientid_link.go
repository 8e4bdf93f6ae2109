package router

import (
	"cmp"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/gate"
)

// A claim for a client id travels to the registrar as a chain of links without credit (QUEUE 10.3). The answer to the attach grants it, and
// a detach ends it.

// maxIDToken bounds the token of a claim, in bytes, because every router on its way keeps it.
const maxIDToken = 128

var clientIDsCapability = amqp.Raw(amqp.AppendSymbol(nil, queuelink.ClientIDs))

// isIDLink reports whether a peer's attach is that of a claim.
func (c *Conn) isIDLink(a *amqp.Attach) bool {
	return c.o.Role.OfRouters() && a.Role == amqp.RoleSender && a.DesiredCapabilities.HasSymbol(queuelink.ClientIDs)
}

// An idUplink is the link on which the router takes a claim one hop towards the registrar. The core owns it.
type idUplink struct {
	link   *Link
	host   queuelink.Host
	answer func(*amqp.Error) // nil = granted; after an error, the owner must call detach
}

// attachIDUplink attaches the link of a claim. It returns nil if there is no route to the host, if that leads back to the connection from,
// or if the next router is of an earlier release.
func (r *core) attachIDUplink(host queuelink.Host, claim *queuelink.IDClaim, from *Conn, answer func(*amqp.Error)) *idUplink {
	to := r.queues.route(host)
	if to == nil || to == from || !to.remote.Load().takesIDClaims {
		return nil
	}
	x := &idUplink{host: host, answer: answer}
	var err error
	x.link, err = (&Core{r}).Attach(to, ClientSession, &amqp.Attach{
		Name: brokerLinkPrefix + RandomName(), Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{},
		DesiredCapabilities: clientIDsCapability, Properties: claim.Properties(host),
	}, x)
	if err != nil {
		return nil
	}
	return x
}

// Attached implements LinkOwner.
func (x *idUplink) Attached(a *amqp.Attach) {
	if !x.link.isRefusal(a) {
		x.link.showAsUp()
		x.answer(nil)
	}
}

// showAsUp makes management show the link of a granted claim as up, and not as blocked for its lack of credit.
func (l *Link) showAsUp() {
	l.conn.lock()
	defer l.conn.unlock()
	l.up, l.noCreditSince = !l.closed, 0
}

// Detached implements LinkOwner.
func (x *idUplink) Detached(_ bool, err *amqp.Error) { x.answer(cmp.Or(err, errLinkLost)) }

// Lost implements LinkOwner.
func (x *idUplink) Lost(bool) { x.answer(errLinkLost) }

// detach ends the link. x may be nil.
func (x *idUplink) detach() {
	if x != nil {
		x.link.Detach(true, nil)
	}
}

// An idDownlink is the link on which another router has brought a claim. The core owns it.
type idDownlink struct {
	r     *core
	link  *Link
	claim idClaim   // in the table of the registrar
	next  *idUplink // at any other router

	answered, ended bool
}

// acceptIDLink submits another router's claim to the table, or passes it on towards the registrar. A refusal is not recorded as a failure,
// because the client's router knows whether it is one.
func (r *core) acceptIDLink(l *link, a *amqp.Attach) {
	vouched := l.conn.vouchFor(a, address.Name{})
	claim, host, ok := queuelink.ParseIDClaim(a.Properties)
	x := &idDownlink{r: r}
	x.link = &Link{r: r, owner: x, link: l}
	l.own = x.link
	r.endTurn(&l.turn)
	l.conn.lock()
	l.l.KeepCopies(routedCopies)
	l.conn.unlock()
	switch {
	case !ok || len(claim.Tenant)+len(claim.ID) > maxUniqueID || len(claim.Token) > maxIDToken:
		x.end(&amqp.Error{Condition: amqp.ErrCondInvalidField, Description: "the link states no valid claim for a client id"})
	case !vouched:
		x.end(gate.ErrUnauthorized)
	case r.isOwnHost(host):
		x.claim = idClaim{IDClaim: claim, answer: x.answerFromTable}
		r.clientIDs.table.submit(&x.claim)
	default:
		if x.next = r.attachIDUplink(host, &claim, l.conn, x.answer); x.next == nil {
			x.end(errNoRoute)
		}
	}
}

// answerFromTable is the answer of the link's claim. A challenged holder keeps the id without a link until its router can have replied.
func (x *idDownlink) answerFromTable(err *amqp.Error) {
	if (err != queuelink.ErrIDContested && err != queuelink.ErrIDWanted) || !x.answered {
		x.answer(err)
		return
	}
	x.r.after(idGrace, func() { // a detach that crossed the challenge would look like the reply to it
		if !x.ended {
			x.end(err)
			x.r.after(timing.IDDefence, func() { x.r.clientIDs.table.release(&x.claim) })
		}
	})
}

// answer grants the claim, or ends its link with err.
func (x *idDownlink) answer(err *amqp.Error) {
	if err != nil {
		x.end(err)
	} else {
		x.reply(&amqp.Target{})
		x.link.showAsUp()
	}
}

// reply answers the attach, once. A nil target refuses it.
func (x *idDownlink) reply(target *amqp.Target) {
	if x.answered {
		return
	}
	x.answered = true
	x.r.withConnLocked(x.link.conn, func(s *lockedConn, _ *batch) {
		if l := x.link.l; !s.dead && !l.Session.Ended() {
			l.Attach(x.r.attachReply(&amqp.Attach{Source: &amqp.Source{}, Target: target}))
		}
	})
}

func (x *idDownlink) end(err *amqp.Error) {
	if x.ended {
		return
	}
	x.ended = true
	x.reply(nil)
	x.link.Detach(true, err)
	x.next.detach()
}

// Attached implements LinkOwner. It is not called, because the peer has attached the link.
func (x *idDownlink) Attached(*amqp.Attach) {}

// Detached implements LinkOwner.
func (x *idDownlink) Detached(bool, *amqp.Error) { x.Lost(false) }

// Lost implements LinkOwner.
func (x *idDownlink) Lost(bool) {
	x.end(nil)
	x.r.clientIDs.table.release(&x.claim)
}
