package router

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/brokerconn"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/ratelimit"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/gate"
)

// This file has the client's side of unique client ids: the OASIS extension "Enforcing Connection Uniqueness" (QUEUE 10.1).

const (
	capSoleConnection       amqp.Symbol = queuelink.SoleConnection
	propEnforcementPolicy   amqp.Symbol = "sole-connection-enforcement-policy"
	propDetectionPolicy     amqp.Symbol = "sole-connection-detection-policy"
	propEstablishmentFailed amqp.Symbol = "amqp:connection-establishment-failed"

	policyCloseExisting uint32 = 1
	policyWeakDetection uint32 = 1
)

var (
	infoInvalidContainer = amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("invalid-field"), Value: amqp.Symbol("container-id")}}))
	infoEnforcement      = amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("sole-connection-enforcement"), Value: true}}))

	errEnforcementPolicy = &amqp.Error{Condition: amqp.ErrCondInvalidField,
		Description: string(propEnforcementPolicy) + " must be 0 (refuse-connection) or 1 (close-existing)"}
	errNoTopics = &amqp.Error{Description: "the network has no topics"} // not sent to the peer
)

// asksForUniqueID reports whether a client wants to be the only one with its id, and may be. A client whose policy lacks the id is
// admitted without it, because Qpid JMS also asks for the ids that it generates.
func (r *Router) asksForUniqueID(o *amqp.Open, listener *ConnOptions, who gate.Principal) bool {
	return listener.UniqueClientIDs && r.core.queues.inUse.Load() && desiresSoleConnection(o) && who.MayHoldClientID(o.ContainerID)
}

// desiresSoleConnection also finds the capability in a list, which Proton for Python sends instead of an array.
func desiresSoleConnection(o *amqp.Open) bool {
	v, _ := o.DesiredCapabilities.Value()
	list, _ := v.(amqp.List)
	return o.DesiredCapabilities.HasSymbol(capSoleConnection) || slices.Contains(list, any(capSoleConnection))
}

// parseEnforcementPolicy reads the properties of a client's open. It takes any type of integer, because some libraries cannot choose one.
func parseEnforcementPolicy(properties amqp.Map) (closeExisting bool, err *amqp.Error) {
	v, _ := properties.Get(propEnforcementPolicy)
	switch v {
	case nil, uint8(0), uint16(0), uint32(0), uint64(0), int8(0), int16(0), int32(0), int64(0):
		return false, nil
	case uint8(1), uint16(1), uint32(1), uint64(1), int8(1), int16(1), int32(1), int64(1):
		return true, nil
	}
	return false, errEnforcementPolicy
}

// claimClientID waits until the client may use its id, or ending returns true, and states the result in ours. It returns the id, which the
// caller must release, or the refusal, or neither if the id is not kept unique. No lock may be held.
func (r *Router) claimClientID(who gate.Principal, properties amqp.Map, peer idPeer, ours *amqp.ConnConfig, ending func() bool) (*clientID, *amqp.Error) {
	if len(who.Tenant)+len(who.Container) > maxUniqueID {
		return nil, nil
	}
	closeExisting, invalid := parseEnforcementPolicy(properties)
	x := r.newClientID(who, closeExisting, peer)
	r.postCall(func(r *core) {
		switch {
		case !r.queues.knowsTopic():
			x.verdict <- errNoTopics
		case invalid != nil:
			x.verdict <- invalid
		default:
			x.start()
		}
	})
	poll := time.NewTicker(idPollInterval)
	defer poll.Stop()
	for {
		select {
		case refusal := <-x.verdict:
			if refusal == errNoTopics {
				return nil, nil
			}
			stateUniqueID(ours, closeExisting, refusal != nil)
			if refusal != nil {
				return nil, refusal
			}
			return x, nil
		case <-poll.C:
			if ending() {
				return x, nil
			}
		}
	}
}

// stateUniqueID adds the capability and the policies in force to the router's open, and asks for frequent heartbeats.
func stateUniqueID(ours *amqp.ConnConfig, closeExisting, refused bool) {
	v, _ := ours.Properties.Value()
	properties, _ := v.(amqp.Map)
	properties = append(properties, amqp.MapEntry{Key: propDetectionPolicy, Value: policyWeakDetection})
	if closeExisting {
		properties = append(properties, amqp.MapEntry{Key: propEnforcementPolicy, Value: policyCloseExisting})
	}
	if refused {
		properties = append(properties, amqp.MapEntry{Key: propEstablishmentFailed, Value: true})
	}
	ours.Properties = amqp.AppendValue(nil, properties)
	ours.OfferedCapabilities = amqp.AppendValue(nil, append(ours.OfferedCapabilities.Symbols(), capSoleConnection))
	ours.IdleTimeout = min(cmp.Or(ours.IdleTimeout, math.MaxUint32), uint32(timing.IDHeartbeat.Milliseconds()))
}

// errorForClient returns the error with which a connection loses its id, or is refused if it is opening. why completes the description.
func errorForClient(c *queuelink.IDClaim, why string) *amqp.Error {
	e := &amqp.Error{Condition: amqp.ErrCondResourceLocked, Info: infoEnforcement,
		Description: fmt.Sprintf("the client id %q %s", queuelink.Identifier(c.ID), why)}
	if c.Opening {
		e.Condition, e.Info = amqp.ErrCondInvalidField, infoInvalidContainer
	}
	return e
}

// refusedByListener returns the reason for the operator why a client's request for a unique id was refused.
func refusedByListener(refusal *amqp.Error, id string) *Disallowed {
	return &Disallowed{refusal, "uniqueClientIds of the listener", id}
}

// admitClientID claims the client's id if it asks for that, and reports whether the router's open is still to be sent. It releases the
// connection's lock while it waits. The reader handles no later frame meanwhile, so a client that is refused has had no effect.
func (e frameHandler) admitClientID(o *amqp.Open, peer *remotePeer) (ok bool) {
	c := e.Conn
	who := c.principalOf(peer)
	if !c.r.asksForUniqueID(o, &c.o, who) {
		return true
	}
	ours := c.out.eng.Config()
	var refusal *amqp.Error
	e.Unlock()
	c.in.pause(func() {
		c.in.clientID, refusal = c.r.claimClientID(who, peer.properties, connPeer{c}, &ours, c.isEnding)
	})
	e.Lock()
	if c.out.eng.CloseSent() {
		return false
	}
	c.out.eng.SetConfig(ours)
	if c.in.clientID != nil {
		peer.instance = RandomName() // not the token, with which a broker could take the id
	}
	if refusal != nil {
		e.refuseOpen(refusedByListener(refusal, peer.container))
	}
	return refusal == nil
}

// connPeer is the idPeer of a connection that the router serves.
type connPeer struct{ c *Conn }

func (p connPeer) Silence() time.Duration {
	switch c := p.c; {
	case c.isEnding():
		return math.MaxInt64
	case c.paused.Load() || c.wire.Unread():
		return 0
	default:
		return time.Duration(c.r.now() - c.lastRead.Load())
	}
}

func (p connPeer) Close(e *amqp.Error, silent bool) {
	p.c.r.core.withConnLocked(p.c, func(s *lockedConn, _ *batch) {
		if !s.dead && !s.eng.CloseSent() {
			if !silent {
				s.cause = clientrule.CutOff
			}
			s.closeAndLinger(e, timing.CloseLinger)
		}
	})
}

// Establish waits for the turn of the client's user, checks its token, and claims its id if it asks for that. This may take several seconds.
// It is called after Open has admitted the client, without the broker's lock. If it returns an error, the broker sends its open and then a
// close with that error.
func (v *Visitor) Establish(c brokerconn.Conn, o *amqp.Open, ours *amqp.ConnConfig, ending func() bool) (refusal *amqp.Error) {
	ratelimit.Sleep(v.admission.Delay, ending)
	if v.disallowed = v.o.offerRenewal(ours, v.container); v.disallowed != nil {
		return v.disallowed.Told
	}
	if v.r.asksForUniqueID(o, &v.o, v.principal()) {
		v.clientID, refusal = v.r.claimClientID(v.principal(), v.properties, visitorPeer{c, v}, ours, ending)
	}
	if refusal != nil {
		v.disallowed = refusedByListener(refusal, v.container)
		return refusal
	}
	v.o.Opened(o, func() string { return "" })
	return nil
}

// visitorPeer is the idPeer of a connection that a broker serves.
type visitorPeer struct {
	brokerconn.Conn
	v *Visitor
}

func (p visitorPeer) Close(e *amqp.Error, silent bool) {
	if !silent {
		p.Quiesce()
	}
	p.v.r.NoteFailure(p.v.event(ConnectionFailed, e.Error()))
	p.Conn.Close(e)
}
