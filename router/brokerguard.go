package router

import (
	"cmp"
	"sync/atomic"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/brokerconn"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/clientid"
	"qdrouter/router/internal/gate"
	"qdrouter/router/internal/incident"
)

// A Visitor is a client of a listener of role broker, whose connection the broker serves instead of the router. Policy applies to
// it as to the router's clients, with queues as addresses. The broker calls its methods, one at a time, to enforce that policy.
type Visitor struct {
	r         *Router
	o         ConnOptions
	admission Admission
	links     [2]atomic.Int64 // the peer's attached links, by roleIndex of its role

	container  string
	disallowed *Disallowed
	clientID   *clientid.Claim // set if the peer has a unique client id

	// These do not change once management can see the connection.
	interceptors interceptors
	properties   amqp.Map
	vhost        string
	tenant       address.Space
	conn         brokerconn.Conn // nil until the peer is admitted
	openedAt     int64           // nanoseconds on the router's clock

	killed, leaving atomic.Bool // closed by adminStatus; being closed by a reconnect
}

// NewVisitor returns the Visitor for a connection whose peer has not sent its open frame yet.
func (r *Router) NewVisitor(o *ConnOptions) *Visitor { return &Visitor{r: r, o: *o} }

// Open applies policy to the peer's open, and sets the limits of its group in ours. If it returns an error, the broker sends its
// open and then a close with that error.
func (v *Visitor) Open(o *amqp.Open, ours *amqp.ConnConfig) *amqp.Error {
	v.container = o.ContainerID
	v.admission = v.r.admit(&v.o, o)
	v.admission.applyLimits(ours)
	if v.admission.Refused != "" {
		v.r.logDeniedOpen(&v.o, &v.admission, o)
		v.disallowed = &Disallowed{v.admission.refusal(), v.admission.Refused, v.container}
		return v.disallowed.Told
	}
	v.vhost = cmp.Or(v.admission.Vhost, v.o.PolicyVhost, o.Hostname.V)
	if v.o.MultiTenant {
		var err error
		if v.tenant, err = address.NewSpace(v.vhost); err != nil {
			return &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: err.Error()}
		}
	}
	keepVhostAtFailover(ours, &v.o, v.admission.Vhost, o.Hostname.V)
	properties, _ := o.Properties.Clone().Value()
	v.properties, _ = properties.(amqp.Map)
	return nil
}

// Refused returns the reason why policy or Establish refused the peer, or nil. Other errors of Open are not reported. It is called
// after the connection has ended.
func (v *Visitor) Refused() error {
	if v.disallowed == nil {
		return nil
	}
	return v.disallowed
}

// Leave records the end of the connection.
func (v *Visitor) Leave() {
	v.r.releaseClientID(v.clientID)
	v.interceptors.stop()
	if v.conn != nil {
		v.unregister()
	}
	if v.admission.Leave != nil {
		v.admission.Leave()
	}
}

// Attach applies policy to a link that the peer attaches, and counts the link if it is allowed.
func (v *Visitor) Attach(a *amqp.Attach) *amqp.Error {
	who := v.principal()
	d := who.CheckAttach(a, int(v.links[roleIndex(a.Role)].Load())).Denied()
	if d == nil {
		v.links[roleIndex(a.Role)].Add(1)
		return nil
	}
	return v.refuse(a, d)
}

// refuse records the denial of a link, and returns its error.
func (v *Visitor) refuse(a *amqp.Attach, d *gate.Denial) *amqp.Error {
	reason := d.Err.Error()
	if d.Setting != "" {
		v.r.logDeniedLink(&v.o, v.admission.Vhost, v.admission.Denials, a.Role, d)
		reason += ": " + d.Setting + " of " + v.admission.Rights.Group
	}
	f := v.event(LinkRefused, reason)
	f.Link, f.Direction, f.Address = a.Name, [...]string{"in", "out"}[roleIndex(a.Role)], gate.TerminusOf(a).Address
	v.r.NoteFailure(f)
	return d.Err
}

// Restricted reports whether the peer is under policy or of a tenant.
func (v *Visitor) Restricted() bool { return v.principal().IsRestricted() }

func (v *Visitor) principal() gate.Principal {
	return gate.Principal{Rights: (*gate.Rights)(v.admission.Rights), Tenant: v.tenant, User: v.o.User, Container: v.container, Renewal: v.o.renewal()}
}

// Detach records the end of a link that Attach allowed. peers is the peer's role on the link.
func (v *Visitor) Detach(peers amqp.Role) { v.links[roleIndex(peers)].Add(-1) }

func roleIndex(r amqp.Role) int {
	if r == amqp.RoleSender {
		return 0
	}
	return 1
}

// MaxMessageSize returns the largest message that the peer may send, in bytes; 0 = no limit.
func (v *Visitor) MaxMessageSize() uint64 {
	if v.admission.Rights == nil {
		return 0
	}
	return v.admission.Rights.MaxMessageSize
}

// Message applies policy to a message. to is the message's own address on an anonymous link, and otherwise "".
func (v *Visitor) Message(payload []byte, to string) *amqp.Error {
	who := v.principal()
	if (who.Rights != nil || who.Renewal != nil) && to != "" {
		if _, err := who.CheckTarget(to); err != nil {
			return err
		}
	}
	if who.Rights != nil && !who.Rights.UserIDProxy {
		s, err := amqp.WalkMessage(payload, amqp.DepthProperties, true)
		if err != nil {
			return nil // the broker reports the malformed message
		}
		if id, _, err := s.UserID(payload); err == nil && len(id) > 0 && string(id) != v.o.User {
			return errUserID
		}
	}
	return nil
}

// AttachDeclared applies policy to a link that Attach has allowed, and whose address the broker knows as a declared subscription.
func (v *Visitor) AttachDeclared(a *amqp.Attach) *amqp.Error {
	if v.principal().LacksDeclared(a) {
		return v.refuse(a, gate.DenyDeclared(gate.RequestedAddress(a)))
	}
	return nil
}

// WildcardGrant returns what the policy of an admitted client says about a wildcard, which includes its tenant.
func (v *Visitor) WildcardGrant(name string) queuelink.Grant {
	who := v.principal()
	return who.Grant(name)
}

// QuotaUser returns the name under which the broker keeps the quotas of an admitted client.
func (v *Visitor) QuotaUser() string {
	return queuelink.User(v.o.User, cmp.Or(string(v.tenant), v.admission.Vhost), incident.HostOnly(v.o.Host))
}
