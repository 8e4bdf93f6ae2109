package clientid

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A table decides which connection has each client id (QUEUE 10.4). It has the claims of the
// router's own clients and, at the registrar, those of all other routers. It has no clock: a holder
// that is challenged is either submitted again or released.
type table map[key]*entry

type key struct{ tenant, id string }

// A tableClaim is one connection's request for a client id, which either holds the id or waits for
// it.
type tableClaim struct {
	queuelink.IDClaim

	// answer gets nil when the claim holds the id. queuelink.ErrIDContested and ErrIDWanted
	// challenge it. After any other error, and after a challenge of a claim that is not the holder,
	// it has left the table. answer must not submit a claim.
	answer func(*amqp.Error)

	challenger bool // the request was waiting when the id's holder was asked to prove that it is alive
}

func (c *tableClaim) key() key { return key{c.Tenant, c.ID} }

type entry struct {
	holder     *tableClaim
	waiting    []*tableClaim // the other requests for the id, in order of arrival
	challenged bool          // the id's holder was asked to prove that it is alive, and has yet to answer
}

// submit adds a claim, a connection's request for a client id. A claim with the holder's token
// comes from the same connection, and replaces the holder's claim. If its client was heard, the
// challengers that do not outrank it are refused.
func (t table) submit(c *tableClaim) {
	e := t[c.key()]
	switch {
	case e == nil:
		t[c.key()] = &entry{holder: c}
		c.answer(nil)
		return
	case e.holder.Token != c.Token:
		e.waiting = append(e.waiting, c)
	default:
		e.replaceHolder(c, queuelink.ErrLinkLost)
		for c.Heard && len(e.waiting) > 0 && e.waiting[0].challenger && !e.waiting[0].Outranks(&c.IDClaim) {
			e.next().answer(queuelink.ErrIDInUse)
		}
	}
	e.advance()
}

// release removes a request for a client id, if it is in the table. If the request held the id, the
// first waiting request gets it.
func (t table) release(c *tableClaim) {
	switch e := t[c.key()]; {
	case e == nil:
	case e.holder != c:
		e.waiting = slices.DeleteFunc(e.waiting, func(x *tableClaim) bool { return x == c })
	case len(e.waiting) == 0:
		delete(t, c.key())
	default:
		e.holder, e.challenged = e.next(), false
		e.holder.answer(nil)
		e.advance()
	}
}

// refuseAlike is called when the registrar has refused c. It also refuses the same user's new
// connections that were already waiting for the id at the time at, in Unix milliseconds, because
// they would get the same answer.
func (t table) refuseAlike(c *tableClaim, at int64) {
	if e := t[c.key()]; e != nil {
		for _, x := range slices.Clone(e.waiting) {
			if x.Opening && x.User == c.User && x.Since <= at {
				t.release(x)
				x.answer(queuelink.ErrIDInUse)
			}
		}
	}
}

// next removes the first waiting claim and returns it.
func (e *entry) next() *tableClaim {
	c := e.waiting[0]
	e.waiting[0], e.waiting = nil, e.waiting[1:]
	return c
}

func (e *entry) replaceHolder(c *tableClaim, reason *amqp.Error) {
	former := e.holder
	if former.Token == c.Token && former.User == c.User { // a relay renews the time of a restricted edge router's claim
		c.Since = min(c.Since, former.Since)
	}
	e.holder, e.challenged = c, false
	if former != c {
		former.answer(reason)
	}
	c.answer(nil)
}

// advance answers the waiting claims for a client id until the result depends on whether the holder
// is alive, and then challenges the holder. A claim displaces another only if its own client has
// been heard, because it may belong to a dead connection that the same client has already replaced.
func (e *entry) advance() {
	for len(e.waiting) > 0 && !e.challenged {
		switch c := e.waiting[0]; {
		case c.Token == e.holder.Token:
			e.replaceHolder(e.next(), queuelink.ErrLinkLost)
		case !c.Outranks(&e.holder.IDClaim):
			challenge := queuelink.ErrIDContested
			if c.User != e.holder.User {
				challenge = queuelink.ErrIDWanted
			}
			for _, x := range e.waiting {
				x.challenger = c.User == e.holder.User || x.User != e.holder.User
			}
			e.challenged = true
			e.holder.answer(challenge)
		case c.Heard:
			e.replaceHolder(e.next(), queuelink.ErrIDInUse)
		default:
			e.next().answer(queuelink.ErrIDContested)
		}
	}
}
