package clientid

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/gate"
)

// This file keeps the ids of the router's own clients: in its table, and at the registrar (QUEUE 10.2, 10.3).

// A Peer is the connection of a client with a unique id.
type Peer interface {
	// Silence returns the time since the client was last heard. It is 0 while the router is behind with reading.
	Silence() time.Duration
	// Close ends the connection. silent says that the client has failed, and has not merely lost to another.
	Close(e *amqp.Error, silent bool)
}

// A Claim is the claim of one of the router's clients.
type Claim struct {
	r       *Registry
	peer    Peer
	claim   tableClaim
	verdict func(*amqp.Error) // called when claim.Opening ends

	holds    bool // the table has granted the claim
	checking bool // the client is challenged
	strict   bool // by its own user, so that it must be heard
	ended    bool

	detach       func() // ends the link to the registrar; nil = there is none
	linkedTo     queuelink.Host
	linkedAt     int64  // when that was attached, in Unix milliseconds
	stopPatience func() // of the timer that runs while a new connection waits for the registrar
	stopRetry    func()
	backoff      time.Duration
}

// NewClaim returns the claim of a connection that waits for the router's open. Any goroutine may call it. After [Claim.Start], verdict
// gets nil or the refusal, once, unless the claim is released first.
func (r *Registry) NewClaim(who gate.Principal, closeExisting bool, peer Peer, verdict func(*amqp.Error)) *Claim {
	x := &Claim{r: r, peer: peer, verdict: verdict}
	x.claim = tableClaim{answer: x.answerFromTable, IDClaim: queuelink.IDClaim{
		Tenant: string(who.Tenant), ID: who.Container, User: queuelink.Identifier(who.User), Token: r.host.NewName(),
		Since: r.host.UnixMilli(), CloseExisting: closeExisting, Opening: true,
		Heard: true, // in the router's own table, a claim is either new or has just passed a check
	}}
	return x
}

// Start submits the claim.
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

// lose refuses or closes the connection. why completes the error's description.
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

// answerFromTable is the claim's answer.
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

// register takes the claim to the registrar, unless it is there already or is not ready. A new connection that has nothing to wait for is
// admitted. heard says that the client has just passed a check.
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

// answerFromRegistrar gets nil when the registrar has granted the claim, and an error when its link has ended.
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

// check finds out whether a challenged client is alive, and then defends its id or closes its connection. It counts polls instead of
// reading the clock, so a pause of the router is no silence of the client. Unless it is strict, a connection that lasts counts as alive.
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
