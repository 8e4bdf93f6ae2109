package router

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/problem"
	"qdrouter/router/internal/incident"
)

// unroutableInterval is the least time between two messages that noteUnroutable examines. It bounds
// the cost of a flood of unroutable messages.
const unroutableInterval = int64(100 * time.Millisecond)

// noteUnroutable adds a problem for a client's message that is rejected, or that has no destination
// on an anonymous link. Such a failure leaves no state in a link or address for DetectProblems to
// find.
func (cr *connReader) noteUnroutable(m *message, rejected bool) {
	next, misaddressed := &cr.r.incidents.nextUnroutable, m.in.anonymous && (m.to == nil || !m.to.deliverable())
	isReportable := misaddressed || (rejected && !m.in.isInterRouter())
	if !isReportable || m.in.control || cr.r.now() < next.Load() {
		return
	}
	next.Store(cr.r.now() + unroutableInterval)
	tenant, name, why := cr.remote.Load().tenant, "", "no receiver is attached to it"
	switch {
	case m.in.anonymous:
		to := m.notes.To
		if to == nil || !cr.opts.Role.OfRouters() {
			sections, _ := amqp.WalkMessage(m.payload, amqp.DepthProperties, !m.incomplete) // an invalid message has no address
			to, _, _ = sections.To(m.payload)
		}
		name = tenant.Full(address.Plain(string(to[:min(len(to), address.MaxBytes)])))
	case m.to != nil && m.to.key.Class() == address.Mobile:
		name = m.to.key.Text()
	default:
		return
	}
	refusal, _ := amqp.DecodeRejected(m.refusal)
	if refusal != nil {
		why = refusal.Error()
	}
	kind, target := problem.Unroutable, strconv.Quote(name)
	switch temporary := isDynamicAddress([]byte(name)); {
	case temporary && refusal != nil && refusal.Condition == amqp.ErrCondUnauthorizedAccess:
		name, target = "", "temporary reply addresses"
	case temporary:
		kind = problem.StaleReplyAddress
	case name == "" && cr.hasWrongListener(): // the address is in a router's annotations, which this listener ignores
		return
	case strings.HasPrefix(name, "_"), !cr.isAddressedBySender(m, name):
		return
	}
	p := kind.New(problem.Info, cmp.Or(name, tenant.Full(target)), "Messages of %s for %s are not delivered: %s", cr.describeSender(), target, why)
	p.Address = name
	p.Owner = string(tenant)
	p.Connection = cr.opts.ID
	cr.r.opts.Problems.Note(p.Advising(incident.RemedyFor(why)))
}

// isAddressedBySender reports whether m is here because its sender chose the address name, and not
// because a router expected a receiver or made a copy. An edge router annotates a tenant's message
// with its full address (EDGE 2.7).
func (cr *connReader) isAddressedBySender(m *message, name string) bool {
	switch {
	case m.in.isInterRouter():
		return false
	case m.notes.To == nil:
		return true
	case cr.opts.Role != RoleEdge:
		return string(m.notes.To) == name
	}
	return cr.opts.Incoming && m.in.anonymous && m.notes.Phase == 0 && cr.r.distributionOf(address.MobileKey('0', name)) != Multicast
}
