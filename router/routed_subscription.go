package router

import (
	"strings"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// An external broker identifies a durable subscription by the name of its link. Such a link
// therefore never gets a random suffix. If the subscription may exist under several names, the
// broker's router looks for the existing name (RT L40).

var errSubscriptionInUse = &amqp.Error{Condition: amqp.ErrCondResourceLocked,
	Description: "another link of this client id uses the durable subscription: attach again when its connection has ended"}

// namesSubscription reports whether the name of a peer's link identifies a durable subscription.
// That includes a receiver without a source, with which JMS looks up a subscription. It excludes a
// shared subscription with "|" in its name, because brokers ignore the rest of that name.
func namesSubscription(a *amqp.Attach) bool {
	s := a.Source
	switch {
	case a.Role != amqp.RoleReceiver:
		return false
	case s == nil:
		return true
	case s.Durable.V == 0 || s.Capabilities.HasSymbol("queue") || (s.Capabilities.HasSymbol("shared") && strings.Contains(a.Name, "|")):
		return false
	}
	return s.ExpiryPolicy == amqp.ExpiryNever || s.Capabilities.HasSymbol("topic")
}

// A subscriptionHold reserves a durable subscription's link name on a broker's connection for one
// linkChain. It describes the chain's entry in routedConn.subscribers.
type subscriptionHold struct {
	to        *Conn
	name      string
	successor *linkChain // the next chain with this name; waits until the broker answers the detach
	resume    func()     // continues the successor's attach
}

// nameSubscription calls next once the onward attach has its final name, or refuses the link.
func (x *linkChain) nameSubscription(to *Conn, d *RoutedLink, next func()) {
	onward, fromClient := d.Attach, !x.near.link.conn.opts.Role.OfRouters()
	parts, rest := queuelink.CutNameParts(onward.Properties)
	onward.Properties = rest
	if !namesSubscription(x.attach) {
		next()
		return
	}
	written := x.attach.Name // an edge router must not claim its own id as part of the client's
	if fromClient {
		parts, written = queuelink.NameParts{Link: len(written), Client: len(onward.Name)}, onward.Name
	}
	if (fromClient && x.core.opts.Mode != Edge) || !x.near.link.conn.principal().OwnsNames(parts, written) {
		parts = queuelink.NameParts{}
	}
	name, known := onward.Name, []string(nil)
	switch client, asDispatch, ok := parts.Names(onward.Name); {
	case !ok:
	case to.opts.Role.OfRouters():
		onward.Properties = parts.AddTo(rest)
	case client == name:
	case d.NamesByClient:
		name, known = client, []string{name, client, asDispatch}
	default:
		known = []string{name, asDispatch}
	}
	if !to.product().FindsSubscriptions {
		known = nil
	}
	onward.Name = name
	x.holdSubscription(to, name, func() { x.findSubscription(to, onward, known, next) })
}

// holdSubscription reserves a link name on a connection for the chain, and then calls next. If
// another chain holds the name, it waits if that chain is ending, and otherwise refuses the link.
func (x *linkChain) holdSubscription(to *Conn, name string, next func()) {
	holder := to.routed.subscribers[name]
	if holder == nil {
		if to.routed.subscribers == nil {
			to.routed.subscribers = map[string]*linkChain{}
		}
		to.routed.subscribers[name], x.subscription = x, &subscriptionHold{to: to, name: name}
		next()
	} else if h := holder.subscription; holder.hasPeerLeft() && (h.successor == nil || h.successor.hasPeerLeft()) {
		h.successor, h.resume = x, func() { x.holdSubscription(to, name, next) }
	} else {
		x.giveUp(errSubscriptionInUse)
	}
}

func (x *linkChain) releaseSubscription() {
	if h := x.subscription; h != nil {
		x.subscription = nil
		delete(h.to.routed.subscribers, h.name)
		if h.resume != nil {
			h.resume()
		}
	}
}

// findSubscription probes the broker for the subscription under each of names, gives the onward
// attach the first name that exists, if any, and calls next.
//
// The last name is the name that 1.19 uses, which lacks the client id. It is accepted only if the
// selectors match, because resuming with another selector would empty the subscription.
func (x *linkChain) findSubscription(to *Conn, onward *amqp.Attach, names []string, next func()) {
	asDispatch := len(names) == 1
	switch {
	case len(names) > 0 && !to.hasOwnReceiver(names[0]):
	case len(names) > 1 || to.hasOwnReceiver(onward.Name):
		x.giveUp(errSubscriptionInUse)
		return
	default:
		next()
		return
	}
	p := &probe{done: func(found *amqp.Attach, refusal *amqp.Error) {
		switch {
		case refusal != nil && refusal.Condition != amqp.ErrCondNotFound:
			x.giveUp(refusal)
		case refusal != nil || (asDispatch && onward.Source != nil && selectorOf(found.Source) != selectorOf(onward.Source)):
			x.findSubscription(to, onward, names[1:], next)
		default:
			onward.Name = names[0]
			x.findSubscription(to, onward, nil, next)
		}
	}}
	p.start(x.core, to, x.farSession, amqp.Attach{Name: names[0], Role: amqp.RoleReceiver, Target: &amqp.Target{}})
}

func selectorOf(s *amqp.Source) string {
	_, text, _, _ := queuelink.TopicFilters(s.Filter)
	return text
}
