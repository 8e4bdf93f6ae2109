package bearer

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/intercept"
)

// The names of the OASIS draft "AMQP Claims-based Security".
const (
	Node                   = "$cbs"
	Capability amqp.Symbol = "AMQP_CBS_V1_0"
	setToken               = "set-token"
)

const (
	maxNodeLinks    = 16                     // of a connection
	renewalInterval = 100 * time.Millisecond // between two verifications for a connection
)

// ErrUsage refuses any use of the node besides a sender's link to it.
var ErrUsage = &amqp.Error{Condition: amqp.ErrCondNotImplemented,
	Description: "to renew a token, send it on a link whose target is " + Node + "; the outcome of that message is the reply"}

var errNodeLinks = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
	Description: fmt.Sprintf("a connection may have %d links to %s, and as many unanswered renewals", maxNodeLinks, Node)}

// A node serves a connection's links to $cbs. The owner sees none of their frames, so a token is never routed, stored or logged. The
// connection's lock guards it.
type node struct {
	intercept.Next
	lease    *Lease
	do       func(func())
	links    []*amqp.Link
	requests []*request // not answered yet, oldest first
	working  bool       // a goroutine runs work
}

// A nodeLink is the owner of a link to the node.
type nodeLink struct{ arriving request }

type request struct {
	link                *amqp.Link
	id                  amqp.Serial
	settled, transacted bool
	message             []byte // cut off after MaxEnvelope+1 bytes
}

// Serve lets the peer of c renew the lease. do is that of an [intercept.Host].
func (l *Lease) Serve(c *amqp.Conn, do func(func())) {
	n := &node{lease: l, do: do}
	n.Handler = c.Intercept(n)
}

func namesNode(a *amqp.Attach) bool {
	if a.Role == amqp.RoleSender {
		return a.Target != nil && address.Plain(a.Target.Address.V) == Node
	}
	return a.Source != nil && address.Plain(a.Source.Address.V) == Node
}

func (n *node) RemoteAttach(l *amqp.Link, a *amqp.Attach) *amqp.Error {
	if l.Owner != nil || !namesNode(a) {
		l.Secret = l.Owner == nil && a.Role == amqp.RoleSender && a.Coordinator == nil && (a.Target == nil || a.Target.Address.V == "") // see ErrUsage
		return n.Next.RemoteAttach(l, a)
	}
	n.links = slices.DeleteFunc(n.links, func(l *amqp.Link) bool { return l.RemoteDetached() || l.Session.Ended() })
	if len(n.links) == maxNodeLinks { // a refused link would take memory too
		return errNodeLinks
	}
	n.links = append(n.links, l)
	l.Owner, l.Secret = new(nodeLink), true
	n.WriteLater(l.Session)
	if a.Role == amqp.RoleReceiver {
		l.Attach(&amqp.Attach{Target: a.Target})
		l.Detach(true, ErrUsage)
		return nil
	}
	l.Attach(&amqp.Attach{SndSettleMode: a.SndSettleMode, Source: a.Source, Target: &amqp.Target{Address: a.Target.Address}})
	l.Grant(1)
	return nil
}

func (n *node) RemoteDetach(l *amqp.Link, d *amqp.Detach) {
	if _, ours := l.Owner.(*nodeLink); !ours {
		n.Next.RemoteDetach(l, d)
		return
	}
	n.WriteLater(l.Session)
	l.Detach(d.Closed, nil)
}

func (n *node) Transfer(l *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	own, ours := l.Owner.(*nodeLink)
	if !ours {
		return n.Next.Transfer(l, t, payload)
	}
	n.Lock()
	defer n.Unlock()
	n.WriteLater(l.Session)
	if l.Session.WindowLow() {
		l.Session.FlowDue()
	}
	q := own.arriving
	code, _ := amqp.StateCode(t.State)
	q.link, q.id, q.settled, q.transacted = l, amqp.Serial(t.DeliveryID.V), t.Settled.V, q.transacted || code == amqp.CodeTransactionalState
	q.message = append(q.message, payload[:min(len(payload), MaxEnvelope+1-len(q.message))]...)
	own.arriving = request{}
	switch {
	case t.Aborted:
		l.Grant(1)
	case t.More:
		own.arriving = q
	case len(n.requests) == maxNodeLinks:
		return errNodeLinks
	default:
		n.requests = append(n.requests, &q)
		if !n.working {
			n.working = true
			go n.work()
		}
	}
	return nil
}

// work answers the requests. It does not run on the reader, because a verification may wait for the issuer's keys.
func (n *node) work() {
	for q := n.nextRequest(); q != nil; q = n.nextRequest() {
		outcome := amqp.StateAccepted
		token, err := q.token()
		if err == nil {
			err = n.lease.renew(token)
		}
		if err != nil {
			n.lease.holder.Refused(err)
			outcome = amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: err.Error()})
		}
		n.do(func() {
			if !q.settled {
				q.link.Session.Dispose(amqp.RoleReceiver, q.id, q.id, true, outcome)
			}
			q.link.Grant(1)
		})
		select {
		case <-time.After(renewalInterval):
		case <-n.lease.ctx.Done():
		}
	}
}

// nextRequest removes and returns the oldest request. It returns nil if there is none, or the connection has ended.
func (n *node) nextRequest() (q *request) {
	n.do(func() {
		n.working = len(n.requests) > 0
		if n.working {
			q = n.requests[0]
			n.requests = slices.Delete(n.requests, 0, 1)
		}
	})
	return q
}

// token returns the token of a set-token message. The subject may be missing.
func (q *request) token() (string, error) {
	if len(q.message) > MaxEnvelope {
		return "", ErrTooLarge
	}
	m, err := amqp.DecodeMessage(q.message)
	switch {
	case err != nil:
		return "", err
	case q.transacted:
		return "", errors.New("a token cannot be renewed in a transaction")
	case m.Properties != nil && m.Properties.Subject.Or(setToken) != setToken:
		return "", errors.New("the subject of a message to " + Node + " must be " + setToken)
	}
	switch body := m.Body.(type) {
	case string:
		return body, nil
	case []byte:
		return string(body), nil
	}
	return "", errors.New("the body of a message to " + Node + " must be the token, as a string or as bytes")
}
