package router

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/problem"
	"qdrouter/router/internal/incident"
)

// minRejections is the number of rejections below which a consumer does not count as rejecting everything.
const minRejections = 5

// stuckLimit is how long a blocked link must settle nothing to count as stuck, and not as busy.
const stuckLimit = 30 * time.Second

// detectLinkProblems raises what keeps the clients and external brokers of this router from working. Where the cause is another router's
// client or an embedded broker, that raises it.
func (r *Router) detectLinkProblems(raise problem.Raise) {
	links, _ := r.links.all()
	q := r.newDiagnosis(r.now())
	for _, l := range links {
		if l.conn.servesClients() {
			q.judgeLink(l, raise)
		}
	}
}

func (q *diagnosis) judgeLink(l *link, raise problem.Raise) {
	var b *Blocked
	if l.in != nil {
		b = q.diagnoseSender(l.in)
	} else {
		b, _ = q.diagnoseReceiver(l.out)
	}
	c := l.conn
	c.lock()
	embedded, external := l.direct != nil && !l.direct.external, l.direct != nil && l.direct.external
	suspect := l.out != nil && !embedded && (l.counts.Rejected >= minRejections || len(l.out.ignored) > 0)
	sender, arrived := l.awaitedSender()
	c.unlock()
	if b == nil && sender == nil {
		l.progress = problem.Watch{}
	}
	if b == nil && sender == nil && !suspect {
		return
	}
	i := l.info(q.now)
	key := address.Key(i.OwningAddr)
	if key == "" || !(key.Class() == address.Mobile || i.Peer != 0) {
		return
	}
	name, who := key.Text(), problem.Peer{Host: c.o.Host, Container: c.ContainerID(), User: c.o.User}
	blame := func(kind problem.Kind, severity problem.Severity, format string, args ...any) {
		p := kind.New(severity, fmt.Sprintf("%s, connection %d", name, c.o.ID), format, args...)
		p.Address, p.Owner, p.Connection = name, string(c.remote.Load().tenant), c.o.ID
		raise(p)
	}
	if suspect && i.Rejected >= max(minRejections, 9*i.Accepted) {
		blame(problem.ConsumerRejects, problem.Warning, "Address %s: %s %v has rejected %d of %d messages", name, c.peerNoun(), who, i.Rejected, i.Rejected+i.Accepted)
	}
	if len(i.IgnoredRequests) > 0 {
		blame(problem.RequestIgnored, problem.Warning, "Address %s: Consumer %v has made a request (%s) that has no effect, because %[1]s is not a queue or topic",
			name, who, strings.Join(i.IgnoredRequests, " and "))
	}
	if b == nil {
		if sender != nil && l.progress.Unchanged(arrived, time.Duration(q.now)) >= stuckLimit {
			p := problem.SenderStuck.New(problem.Warning, fmt.Sprintf("%s, connection %d", name, sender.o.ID),
				"A message of %s for %s has stopped arriving halfway, and others wait behind it", sender.describeSender(), name)
			p.Address, p.Connection = name, sender.o.ID
			raise(p)
		}
		return
	}
	text, _, _ := strings.Cut(b.Text, forgetAdvice) // only a tool that sees all routers can tell whether that is safe
	blocked := func(kind problem.Kind, severity problem.Severity) {
		raise(kind.New(severity, name, "Address %s is blocked: %s", name, text).Of(name))
	}
	switch b.Code {
	case blockedRateLimit, BlockedMemory: // raised for the user or the router
	case BlockedNoConsumer:
		if key == address.MobileKey('0', name) { // in a later phase, the messages wait at a broker
			blocked(problem.NoReceiver, problem.Warning)
		}
	case BlockedNoCredit, BlockedUnsettled, BlockedNotReading, BlockedDraining:
		idle := l.progress.Unchanged(uint32(i.Presettled+i.Accepted+i.Rejected+i.Released+i.Modified), time.Duration(q.now))
		switch {
		case idle < stuckLimit, embedded: // only the broker knows how slow its consumers may be
		case l.out != nil && (external || i.Peer != 0 || key != address.MobileKey('0', name)): // a broker keeps the other messages
			blame(problem.ConsumerStuck, problem.Warning, "Address %s: %s", name, text)
		case l.out != nil:
			blame(problem.ConsumerStuck, problem.Critical, "Address %s is blocked: %s", name, text)
		case external || (i.Peer != 0 && c.o.Role == RoleNormal):
			blocked(problem.ConsumerStuck, problem.Critical)
		}
	default:
		blocked(problem.Unavailable, problem.Critical)
	}
}

// awaitedSender returns the source of an incomplete message that holds up others, or nil, and a measure of the link's progress. The link's
// connection must be locked.
func (l *link) awaitedSender() (sender *Conn, progress uint32) {
	if l.out == nil || l.out.queue.n < 2 {
		return nil, 0
	}
	if s := l.out.queue.at(0).stream; s != nil && s.source != nil && !s.source.streams.closed.Load() && s.awaitsChunks() {
		return s.source.conn, s.position + uint32(s.size)
	}
	return nil, 0
}

func (c *Conn) describeSender() string {
	if c.o.Role.OfRouters() {
		return "a client behind router " + c.ContainerID()
	}
	return problem.Peer{Host: c.o.Host, Container: c.ContainerID(), User: c.o.User}.String()
}

// unroutableInterval bounds the work of noteUnroutable, which therefore sees only some of many messages.
const unroutableInterval = int64(100 * time.Millisecond)

// noteUnroutable lists a failure that leaves no state in a link or address: a client's message is rejected, or has no destination on an
// anonymous link.
func (c *connReader) noteUnroutable(m *message, rejected bool) {
	next, misaddressed := &c.r.incidents.nextUnroutable, m.in.anonymous && (m.to == nil || !m.to.deliverable())
	if (!misaddressed && (!rejected || m.in.neighbour != nil)) || m.in.control || c.r.now() < next.Load() {
		return
	}
	next.Store(c.r.now() + unroutableInterval)
	tenant, name, why := c.remote.Load().tenant, "", "no receiver is attached to it"
	switch {
	case m.in.anonymous:
		to := m.notes.To
		if to == nil || !c.o.Role.OfRouters() {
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
	case strings.HasPrefix(name, "_"), !c.isAddressedBySender(m, name):
		return
	}
	p := kind.New(problem.Info, cmp.Or(name, tenant.Full(target)), "Messages of %s for %s are not delivered: %s", c.describeSender(), target, why)
	p.Address, p.Owner, p.Connection = name, string(tenant), c.o.ID
	c.r.opts.Problems.Note(p.Advising(incident.RemedyFor(why)))
}

// isAddressedBySender reports whether m is here because its sender chose the address name, and not because a router expected a receiver or
// made a copy. An edge router annotates a tenant's message with its full address (EDGE 2.7).
func (c *connReader) isAddressedBySender(m *message, name string) bool {
	switch {
	case m.in.neighbour != nil:
		return false
	case m.notes.To == nil:
		return true
	case c.o.Role != RoleEdge:
		return string(m.notes.To) == name
	}
	return c.o.Incoming && m.in.anonymous && m.notes.Phase == 0 && c.r.distributionOf(address.MobileKey('0', name)) != Multicast
}
