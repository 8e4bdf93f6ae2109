package clientid

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/gate"
)

// This file keeps the ids of the router's own clients: in its table, and at the registrar
// (QUEUE 10.2, 10.3).

// A Peer is the connection of a client with a unique id.
type Peer interface {
	// Silence returns the time since the client was last heard. It is 0 while the router is behind
	// with reading.
	Silence() time.Duration
	// Close ends the connection. silent says that the client has failed, and has not merely lost to
	// another.
	Close(e *amqp.Error, silent bool)
}

// A Claim obtains and defends the client id of one connection to this router.
type Claim struct {
	r       *Registry
	peer    Peer
	claim   tableClaim
	verdict func(*amqp.Error) // admits or refuses the connection; called while it waits for the router's open

	holds    bool // this router's table has granted the client id to the connection
	checking bool // check is finding out whether the client is alive
	strict   bool // the same user wants the id, so the client must send a frame to count as alive
	ended    bool

	detach       func() // ends the link to the router that decides on client ids; nil = there is none
	linkedTo     queuelink.Host
	linkedAt     int64  // when the id was requested from the deciding router, in Unix milliseconds
	stopPatience func() // cancels the timer that admits a new connection if its request gets no answer
	stopRetry    func()
	backoff      time.Duration
}

// NewClaim returns the request for exclusive use of a client id, for a connection that waits for
// the router's open. Any goroutine may call it. After [Claim.Start], verdict gets nil or the
// refusal, once, unless the claim is released first.
func (r *Registry) NewClaim(who gate.Principal, closeExisting bool, peer Peer, verdict func(*amqp.Error)) *Claim {
	x := &Claim{r: r, peer: peer, verdict: verdict}
	x.claim = tableClaim{answer: x.answerFromTable, IDClaim: queuelink.IDClaim{
		Tenant: string(who.Tenant), ID: who.Container, User: queuelink.Identifier(who.User), Token: r.host.NewName(),
		Since: r.host.UnixMilli(), CloseExisting: closeExisting, Opening: true,
		Heard: true, // in the router's own table, a claim is either new or has just passed a check
	}}
	return x
}

// Start requests the client id from this router's table. The callback of [Registry.NewClaim] gets
// the result.
func (x *Claim) Start() {
	x.r.own[x] = struct{}{}
	x.r.table.submit(&x.claim)
}

// Release gives up the id of a connection that has ended. A second call does nothing.
func (x *Claim) Release() {
	if x.ended {
		return
	}
	x.ended = true
	if x.stopPatience != nil {
		x.stopPatience()
	}
	x.unregister() // first, so that the registrar sees the detach before the attach of a successor
	delete(x.r.own, x)
	x.r.table.release(&x.claim)
}

// admit lets a new connection open.
func (x *Claim) admit() {
	if !x.claim.Opening || x.ended {
		return
	}
	if x.stopPatience != nil {
		x.stopPatience()
	}
	x.claim.Opening = false
	x.verdict(nil)
}

// lose refuses or closes a connection whose client id has gone to another connection. why completes
// the error's description.
func (x *Claim) lose(why string) {
	if e := errorForClient(&x.claim.IDClaim, why); x.claim.Opening {
		x.verdict(e)
	} else {
		x.peer.Close(e, why == idSilent)
	}
	x.Release()
}

const (
	idInUse  = "is in use by another connection"
	idSilent = "was taken by another connection, because this one had stopped sending heartbeats"
)

// answerFromTable handles the decision of this router's own table: nil grants the id, a challenge
// starts a liveness check, and any other error refuses or closes the connection.
func (x *Claim) answerFromTable(err *amqp.Error) {
	switch err {
	case nil:
		if !x.holds {
			x.holds = true
			x.register(false)
		}
	case queuelink.ErrIDContested, queuelink.ErrIDWanted:
		x.check(err == queuelink.ErrIDContested)
	default:
		x.lose(idInUse)
	}
}

// register sends the claim for a client id to the registrar, the router that decides for the
// network, unless it is already there or is not ready. A new connection is admitted at once if
// there is no registrar, or this router is the registrar. heard means that the client has just
// passed a liveness check.
func (x *Claim) register(heard bool) {
	r, host := x.r, x.r.registrar
	awaitsCheck := x.checking && !x.claim.Opening
	ready := x.holds && !x.ended && !awaitsCheck
	if !ready || x.detach != nil {
		return
	}
	if host == "" || r.isOwnHost(host) {
		x.admit()
		return
	}
	claim := x.claim.IDClaim
	claim.Heard = heard
	x.linkedTo, x.linkedAt = host, r.host.UnixMilli()
	x.detach = r.host.Forward(host, &claim, x.answerFromRegistrar)
	if x.detach == nil {
		x.answerFromRegistrar(queuelink.ErrNoRoute)
	} else if x.claim.Opening && x.stopPatience == nil {
		x.stopPatience = r.host.After(timing.IDPatience, x.admit)
	}
}

func (x *Claim) unregister() {
	if x.stopRetry != nil {
		x.stopRetry()
	}
	if x.detach != nil {
		x.detach()
	}
	x.detach, x.stopRetry = nil, nil
}

// answerFromRegistrar acts on the answer of the router that arbitrates client ids. nil admits the
// connection, "in use" ends it, and a challenge checks that the client is alive. Any other error
// admits it too, and the claim is retried unless policy has refused it.
func (x *Claim) answerFromRegistrar(err *amqp.Error) {
	if err == nil {
		x.backoff = 0
		x.admit()
		return
	}
	x.unregister()
	contested := err.Condition == queuelink.ErrIDContested.Condition
	switch challenged := contested || err.Condition == queuelink.ErrIDWanted.Condition; {
	case err.Condition == queuelink.ErrIDInUse.Condition:
		if x.claim.Opening {
			x.r.table.refuseAlike(&x.claim, x.linkedAt)
		}
		x.lose(idInUse)
	case challenged && x.claim.Opening:
		x.register(true)
	case challenged:
		x.check(contested)
	case err.Condition == gate.ErrUnauthorized.Condition: // the policy of this edge router's uplink lacks the id
		x.admit()
	default:
		x.admit()
		x.backoff = timing.Backoff{First: PollInterval, Max: maxBackoff}.Next(x.backoff)
		x.stopRetry = x.r.host.After(x.backoff, func() { x.register(false) })
	}
}

// check finds out whether a client is alive when another connection wants its id, and then claims
// its id again or closes its connection. It counts polls instead of reading the clock, so that a
// pause of the router does not count as silence of the client. With strict, the client must send a
// frame; otherwise it is enough that its connection stays open.
func (x *Claim) check(strict bool) {
	x.strict = x.strict || strict
	if x.checking {
		return
	}
	x.checking = true
	began, left, heard, lasts := x.r.host.Now(), timing.IDSilence, false, false
	var poll func()
	poll = func() {
		switch {
		case x.ended:
			return
		case x.claim.Opening: // the router does not read the connection yet
			began = x.r.host.Now()
		case heard || (lasts && !x.strict): // one poll later, because the frame may have been a close
			x.checking, x.strict = false, false
			x.r.table.submit(&x.claim)
			x.register(true)
			return
		default:
			past := x.r.host.Now() - began - grace
			heard, lasts = x.peer.Silence() < past, past > 0
			left -= PollInterval
			if left <= 0 && !heard {
				x.lose(idSilent)
				return
			}
		}
		x.r.host.After(PollInterval, poll)
	}
	x.r.host.After(PollInterval, poll)
}
