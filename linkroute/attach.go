package linkroute

import (
	"cmp"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router"
)

// Special addresses. Link routes match a transaction coordinator as $coordinator (RT E36).
// $subscription is an extension: it stands for a receiver without a source, with which JMS deletes
// a durable subscription (RT L12a).
const (
	coordinator  = queuelink.Coordinator
	subscription = queuelink.AnyTopic
	management   = "$management"
)

// attachRequest is the part of an attach that link routes are matched against.
type attachRequest struct {
	direction direction
	address   string // "" if the link cannot be routed
	dynamic   bool   // address comes from the dynamic node properties, so the link is either routed or refused
}

// parseAttach returns the direction and address that an attach requests (RT L12).
func parseAttach(a *amqp.Attach) (w attachRequest) {
	switch {
	case a.Role == amqp.RoleReceiver && a.Source == nil:
		return attachRequest{direction: out, address: subscription}
	case a.Role == amqp.RoleReceiver:
		w = attachRequest{out, a.Source.Address.V, a.Source.Dynamic}
	case a.Coordinator != nil:
		return attachRequest{address: coordinator}
	case a.Target != nil:
		w.address, w.dynamic = a.Target.Address.V, a.Target.Dynamic
	}
	if w.dynamic {
		w.address = router.DynamicAddress(a)
		w.dynamic = w.address != ""
	}
	return w
}

// survives reports whether the peer's terminus outlives its connection (RT L33).
func survives(a *amqp.Attach) bool {
	switch {
	case a.Role == amqp.RoleReceiver && a.Source != nil:
		return a.Source.Timeout.V > 0 || a.Source.ExpiryPolicy == amqp.ExpiryNever
	case a.Role == amqp.RoleSender && a.Target != nil:
		return a.Target.Timeout.V > 0 || a.Target.ExpiryPolicy == amqp.ExpiryNever
	}
	return false
}

// withAddress returns a copy of an attach, with the function address applied to the address of the
// requested terminus.
func withAddress(a *amqp.Attach, address func(string) string) *amqp.Attach {
	b := *a
	if a.Role == amqp.RoleReceiver {
		if a.Source != nil && a.Source.Address.Set {
			s := *a.Source
			s.Address.V = address(s.Address.V)
			b.Source = &s
		}
	} else if a.Target != nil && a.Target.Address.Set {
		t := *a.Target
		t.Address.V = address(t.Address.V)
		b.Target = &t
	}
	return &b
}

// withDynamicAddress returns a copy of an attach with another address in the dynamic node
// properties.
func withDynamicAddress(a *amqp.Attach, address string) *amqp.Attach {
	b := *a
	properties := func(r amqp.Raw) amqp.Raw {
		v, err := r.Value()
		m, ok := v.(amqp.Map)
		if err != nil || !ok || len(m) == 0 {
			return r
		}
		m[0].Value = address
		return amqp.AppendValue(nil, m)
	}
	if a.Role == amqp.RoleReceiver {
		s := *a.Source
		s.DynamicNodeProperties = properties(s.DynamicNodeProperties)
		b.Source = &s
	} else {
		t := *a.Target
		t.DynamicNodeProperties = properties(t.DynamicNodeProperties)
		b.Target = &t
	}
	return &b
}

// onwardAttach returns the attach for the next hop (RT L9, L11). It has the peer's termini,
// capabilities and properties, but not the fields that each hop sets for itself (RT L10).
func onwardAttach(q *router.LinkQuery, a *amqp.Attach) *amqp.Attach {
	name := a.Name
	if q.Broker != "" { // the destination may be a site that must not learn the queue's name
		name = queuelink.WithoutForwardingQueue(name)
	}
	if !q.InterRouter {
		name += "@" + q.Container
	}
	desired := a.DesiredCapabilities
	if desired.HasSymbol(queuelink.Waypoint) { // a broker exempts the router's own links from limits and time-outs
		desired = amqp.AppendValue(nil, slices.DeleteFunc(desired.Symbols(), func(s amqp.Symbol) bool { return s == queuelink.Waypoint }))
	}
	return &amqp.Attach{
		Name: name, Role: a.Role, Source: a.Source, Target: a.Target, Coordinator: a.Coordinator,
		OfferedCapabilities: a.OfferedCapabilities, DesiredCapabilities: desired, Properties: a.Properties,
	}
}

// tenantOfCoordinator returns the tenant that another router has named for a coordinator link, or
// "".
func tenantOfCoordinator(q *router.LinkQuery) address.Space {
	if q.Attach.Coordinator == nil || !q.FromRouter {
		return ""
	}
	return address.Space(queuelink.ParseTenant(q.Attach.Properties))
}

// withTenant sets the tenant property in next, the onward attach of a coordinator link, if the next
// hop is a router. It always removes a tenant property that a client has supplied.
func withTenant(q *router.LinkQuery, next *amqp.Attach, toRouter bool) *amqp.Attach {
	if next.Coordinator == nil {
		return next
	}
	var tenant address.Space
	if toRouter {
		tenant = cmp.Or(q.Tenant, tenantOfCoordinator(q))
	}
	next.Properties = queuelink.WithTenant(next.Properties, string(tenant))
	return next
}

// replyBuilder returns the function that builds the reply to the peer from the far end's attach.
// The reply has the far end's termini, with the address translated back to the form that the peer
// used. A refusal lacks the requested terminus, but the peer's own terminus is always echoed
// (RT E18). here is true if the far end is a container at this router.
func replyBuilder(q *router.LinkQuery, w attachRequest, sp *routeTarget, here bool) func(*amqp.Attach) *amqp.Attach {
	a, tenant, full := q.Attach, q.Tenant, q.Name.String()
	sp = &routeTarget{addPrefix: sp.addPrefix, delPrefix: sp.delPrefix} // copy the prefixes, which may change before the reply
	return func(far *amqp.Attach) *amqp.Attach {
		r := &amqp.Attach{
			Role: a.Role, Source: far.Source, Target: far.Target, Coordinator: far.Coordinator,
			OfferedCapabilities: far.OfferedCapabilities, DesiredCapabilities: far.DesiredCapabilities, Properties: far.Properties,
		}
		if a.Role == amqp.RoleReceiver {
			if r.Target == nil {
				r.Target = a.Target
			}
		} else if r.Source == nil {
			r.Source = a.Source
		}
		if w.dynamic {
			return r // the container has chosen the address
		}
		return withAddress(r, func(name string) string {
			sent := full
			if tenant == "" {
				sent = w.address
			}
			if here {
				name = sp.fromExternal(name, sent)
			}
			if tenant != "" && name == full {
				return w.address
			}
			return name
		})
	}
}
