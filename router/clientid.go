package router

import (
	"maps"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/gate"
)

// This file keeps the ids of the router's own clients: in its table, and at the registrar (QUEUE 10.2, 10.3).

const (
	// idGrace is how long the last frames of a client, or its router's detach, may take after it has connected again.
	idGrace = 250 * time.Millisecond
	// idRecovery is how long two connections may have one id after an outage: both claim it again, and each may be challenged.
	idRecovery = timing.IDPatience + 2*timing.IDDefence

	// maxUniqueID is the longest id with its tenant, in bytes. A claim must fit into a frame.
	maxUniqueID = 4096

	idPollInterval = 50 * time.Millisecond
	maxIDBackoff   = 30 * time.Second
)

// clientIDs is the core's state of unique client ids.
type clientIDs struct {
	table     idTable
	own       map[*clientID]struct{} // of the router's clients
	registrar queuelink.Host         // the router of this host decides for the network; "" = none is online
}

// An idPeer is the connection of a client with a unique id. The core calls its methods.
type idPeer interface {
	// Silence returns the time since the client was last heard. It is 0 while the router is behind with reading.
	Silence() time.Duration
	// Close ends the connection. silent says that the client has failed, and has not merely lost to another.
	Close(e *amqp.Error, silent bool)
}

// A clientID is the claim of one of the router's clients. The core owns it.
type clientID struct {
	r       *core
	peer    idPeer
	claim   idClaim
	verdict chan *amqp.Error // gets one value, when claim.Opening ends

	holds    bool // the table has granted the claim
	checking bool // the client is challenged
	strict   bool // by its own user, so that it must be heard
	ended    bool

	link     *idUplink // to the registrar; may be nil
	linkedAt int64     // when that was attached, in Unix milliseconds
	patience *Timer    // runs while a new connection waits for the registrar
	retry    *Timer
	backoff  time.Duration
}

// newClientID returns the claim of a connection that waits for the router's open.
func (r *Router) newClientID(who gate.Principal, closeExisting bool, peer idPeer) *clientID {
	x := &clientID{r: &r.core, peer: peer, verdict: make(chan *amqp.Error, 1)}
	x.claim = idClaim{answer: x.answerFromTable, IDClaim: queuelink.IDClaim{
		Tenant: string(who.Tenant), ID: who.Container, User: queuelink.Identifier(who.User), Token: RandomName(),
		Since: time.Now().UnixMilli(), CloseExisting: closeExisting, Opening: true,
		Heard: true, // in the router's own table, a claim is either new or has just passed a check
	}}
	return x
}

// knowsTopic reports whether the network has a topic or a topic template, online or not.
func (d *queueDirectory) knowsTopic() bool {
	return len(d.names.TopicHosts()) > 0 || d.names.AwaitsTopic()
}

// chooseRegistrar chooses the lowest of the online hosts with topics, except those of restricted edge routers. If that is another one
// than before, the claims move.
func (r *core) chooseRegistrar() {
	var lowest queuelink.Host
	names := r.queues.names
	for _, host := range names.TopicHosts() {
		if !names.IsSponsored(host) && !(names.IsRestricted() && r.isOwnHost(host)) && (lowest == "" || host < lowest) {
			lowest = host
		}
	}
	if lowest != r.clientIDs.registrar {
		r.clientIDs.registrar = lowest
		r.moveClaims(slices.Collect(maps.Keys(r.clientIDs.own)))
	}
}

func (r *core) isOwnHost(host queuelink.Host) bool {
	router, _ := host.Names()
	return router == r.opts.ID
}

// moveClaims takes claims to the present registrar, linksPerTurn at a time.
func (r *core) moveClaims(all []*clientID) {
	n := min(len(all), linksPerTurn)
	for _, x := range all[:n] {
		if x.link == nil || x.link.host != r.clientIDs.registrar {
			x.unregister()
			x.backoff = 0
			x.register(false)
		}
	}
	if n < len(all) {
		r.postCall(func(*core) { r.moveClaims(all[n:]) })
	}
}

func (x *clientID) start() {
	x.r.clientIDs.own[x] = struct{}{}
	x.r.clientIDs.table.submit(&x.claim)
}

// release gives up the id of a connection that has ended. It may be called from any goroutine, and x may be nil.
func (x *clientID) release() {
	if x != nil {
		x.r.postCall(func(*core) { x.end() })
	}
}

func (x *clientID) end() {
	if x.ended {
		return
	}
	x.ended = true
	if x.patience != nil {
		x.patience.Stop()
	}
	x.unregister() // first, so that the registrar sees the detach before the attach of a successor
	delete(x.r.clientIDs.own, x)
	x.r.clientIDs.table.release(&x.claim)
}

// admit lets a new connection open.
func (x *clientID) admit() {
	if !x.claim.Opening || x.ended {
		return
	}
	if x.patience != nil {
		x.patience.Stop()
	}
	x.claim.Opening = false
	x.verdict <- nil
}

// lose refuses or closes the connection. why completes the error's description.
func (x *clientID) lose(why string) {
	if e := errorForClient(&x.claim.IDClaim, why); x.claim.Opening {
		x.verdict <- e
	} else {
		x.peer.Close(e, why == idSilent)
	}
	x.end()
}

const (
	idInUse  = "is in use by another connection"
	idSilent = "was taken by another connection, because this one had stopped sending heartbeats"
)

// answerFromTable is the claim's answer.
func (x *clientID) answerFromTable(err *amqp.Error) {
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
func (x *clientID) register(heard bool) {
	r, host := x.r, x.r.clientIDs.registrar
	if !x.holds || x.ended || x.link != nil || (x.checking && !x.claim.Opening) {
		return
	}
	if host == "" || r.isOwnHost(host) {
		x.admit()
		return
	}
	claim := x.claim.IDClaim
	claim.Heard, x.linkedAt = heard, time.Now().UnixMilli()
	if x.link = r.attachIDUplink(host, &claim, nil, x.answerFromRegistrar); x.link == nil {
		x.answerFromRegistrar(errNoRoute)
	} else if x.claim.Opening && x.patience == nil {
		x.patience = r.after(timing.IDPatience, x.admit)
	}
}

func (x *clientID) unregister() {
	if x.retry != nil {
		x.retry.Stop()
	}
	x.link.detach()
	x.link, x.retry = nil, nil
}

// answerFromRegistrar gets nil when the registrar has granted the claim, and an error when its link has ended.
func (x *clientID) answerFromRegistrar(err *amqp.Error) {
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
			x.r.clientIDs.table.refuseAlike(&x.claim, x.linkedAt)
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
		x.backoff = timing.Backoff{First: idPollInterval, Max: maxIDBackoff}.Next(x.backoff)
		x.retry = x.r.after(x.backoff, func() { x.register(false) })
	}
}

// check finds out whether a challenged client is alive, and then defends its id or closes its connection. It counts polls instead of
// reading the clock, so a pause of the router is no silence of the client. Unless it is strict, a connection that lasts counts as alive.
func (x *clientID) check(strict bool) {
	if x.strict = x.strict || strict; x.checking {
		return
	}
	x.checking = true
	began, left, heard, lasts := x.r.now(), timing.IDSilence, false, false
	var poll func()
	poll = func() {
		switch {
		case x.ended:
			return
		case x.claim.Opening: // the router does not read the connection yet
			began = x.r.now()
		case heard || (lasts && !x.strict): // one poll later, because the frame may have been a close
			x.checking, x.strict = false, false
			x.r.clientIDs.table.submit(&x.claim)
			x.register(true)
			return
		default:
			past := time.Duration(x.r.now()-began) - idGrace
			heard, lasts = x.peer.Silence() < past, past > 0
			if left -= idPollInterval; left <= 0 && !heard {
				x.lose(idSilent)
				return
			}
		}
		x.r.after(idPollInterval, poll)
	}
	x.r.after(idPollInterval, poll)
}
