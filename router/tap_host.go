package router

import (
	"cmp"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/bearer"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/tap"
	"qdrouter/router/internal/gate"
)

// A tap sees a message where a client sends it and where a client receives it, through the span that
// tracing would use (MG 4.15). It sees a forwarded message at the routers of its source queue and of
// its target. Routers in between ignore the message.

// Taps returns the router's taps, for its management agent.
func (r *Router) Taps() *tap.Set { return &r.taps }

// WatchRights returns the test for whether policy lets a connection's client watch a full name. It
// allows nothing if the connection has ended.
func (r *Router) WatchRights(connection uint64) func(name string) bool {
	r.connMu.Lock()
	c := r.conns[connection]
	r.connMu.Unlock()
	if c == nil {
		return func(string) bool { return false }
	}
	who := c.principal()
	return func(name string) bool { return who.MayWatch(name) && !r.hidesDetour(who, name) }
}

// hidesDetour reports whether an address has a waypoint or a fallback whose messages policy keeps from
// a peer. A tap does not tell the phases of an address apart.
func (r *Router) hidesDetour(who gate.Principal, name string) bool {
	cfg := r.configFor(name)
	waypoint, fallback := who.MayWatchDetours()
	return cfg != nil && ((cfg.IngressPhase != cfg.EgressPhase && !waypoint) || (cfg.Fallback && !fallback))
}

// A tapLine is the line that a tap gets when a span ends.
type tapLine struct {
	tap  *tap.Tap
	line tap.Line
}

// tapMessage gives a routed message a line for each tap that watches it, and a span if it has none.
// The reader holds a reference to the span, and must unref it.
func (cr *connReader) tapMessage(m *message, legs []leg) {
	var lines []tapLine
	add := func(name string, describeEnds func(*tap.Line) (tenant address.Space)) {
		if name == "" || strings.HasSuffix(name, bearer.Node) { // a message to that node carries a token
			return
		}
		for _, t := range cr.taps {
			if watches, isReply := t.Watches(name); watches && t.Begin() {
				l := tap.Line{Address: tap.Cut(name), IsReply: isReply}
				tenant := describeEnds(&l)
				l.Describe(m.payload, !m.incomplete, t.Bodies)
				if _, replyTo, err := tenant.Parse(l.ReplyTo); err == nil && !isReply && l.Forwarder == "" { // only a client shows the address space
					t.Follow(replyTo.String())
				}
				lines = append(lines, tapLine{t, l})
			}
		}
	}
	addForwarded := func(name, forwarder string, leaves bool) {
		add(name, func(l *tap.Line) address.Space {
			l.FromQueue, l.ToQueue, l.Copies, l.Forwarder = leaves, !leaves, 1, tap.Cut(forwarder)
			return ""
		})
	}
	if source := queuelink.ForwardingQueue(m.in.amqp.Name); source != "" && cr.Embedded() {
		addForwarded(source, cr.r.opts.ID, true)
		if m.in.isRouted() { // the target's broker is external, and its router cannot tell who sends
			addForwarded(m.in.target, cr.r.opts.ID, false)
		}
	}
	if m.via != nil && m.via.forwarder != "" {
		addForwarded(m.via.queue, m.via.forwarder, false)
	}
	add(cr.tappedName(m, legs), func(l *tap.Line) address.Space { return cr.describeClients(l, m, legs) })
	if lines == nil {
		return
	}
	if m.span == nil {
		m.span = &Span{router: cr.r, began: cmp.Or(m.startedAt, cr.b.now), refs: 1}
		lc := cr.lock()
		if m.d != nil && m.in.sess.in.Get(m.id) == m.d { // otherwise the link has ended meanwhile
			lc.attachSpan(m.d, m.span)
		}
		lc.unlock()
	}
	m.span.mu.Lock()
	defer m.span.mu.Unlock()
	m.span.tapLines, m.span.isPresettled = lines, m.d == nil || m.wasPresettled
	m.span.isDropped = m.span.isDropped || (len(legs) == 0 && !m.held && !lines[0].line.InTransaction)
}

// tappedName returns the full name of the message's address, or "" if neither its sender nor one of
// its consumers is a client of this router. A broker's answer to a claim reaches no client.
func (cr *connReader) tappedName(m *message, legs []leg) string {
	var consumer *outLink
	for i := range legs {
		if out := legs[i].out; out != nil && out.conn.servesClients() {
			consumer = out
			break
		}
	}
	switch isSent := cr.servesClients(); {
	case !isSent && consumer == nil:
		return ""
	case m.via != nil && m.via.feedsClient && answersClaim(m.tag):
		return ""
	case m.via != nil:
		return m.via.queue
	case m.to != nil && m.to.key.Class() == address.Mobile:
		return m.to.key.Text()
	case m.to != nil && m.to.key.Class() == address.Local && m.to.key != address.Beyond:
		return cr.r.globalName(m.to.key.Text())
	case isSent && cr.opts.Role != RoleRouteContainer:
		return cr.qualify(m.writtenAddress())
	case consumer != nil && consumer.isRouted() && consumer.conn.opts.Role != RoleRouteContainer:
		return consumer.conn.qualify(consumer.source)
	}
	return ""
}

// answersClaim reports whether a broker's delivery tag marks an empty delivery, which answers the
// router's request to keep a message of a lost link (QUEUE 9.4).
func answersClaim(tag []byte) bool {
	mark, _ := queuelink.ParseTag(tag)
	return mark.Stamp&queuelink.Claimed != 0
}

// globalName returns the name by which other routers reach a local address of this router.
func (r *Router) globalName(local string) string {
	if r.opts.Mode == Edge {
		return "_edge/" + r.opts.ID + "/" + local
	}
	return "_topo/" + r.home.Area + "/" + r.opts.ID + "/" + local
}

// qualify returns the full name of an address as the connection's client has written it, or "" if
// that is invalid.
func (c *Conn) qualify(written string) string {
	if _, full, err := c.remote.Load().tenant.Parse(written); err == nil && written != "" {
		return full.String()
	}
	return ""
}

// writtenAddress returns the address to which a client has sent the message, as that client has
// written it.
func (m *message) writtenAddress() string {
	if m.in.target != "" {
		return m.in.target
	}
	s, _ := amqp.WalkMessage(m.payload, amqp.DepthProperties, !m.incomplete)
	to, _, _ := s.To(m.payload) // a message without a valid address has no name to watch
	return string(to)
}

// describeClients sets the line's sender and consumers, and returns the address space of one of
// those clients, in which the message's reply address lies.
func (cr *connReader) describeClients(l *tap.Line, m *message, legs []leg) (tenant address.Space) {
	isRouted := m.in.isRouted() || m.routed != nil                        // a link route usually leads to a broker
	isFromBroker := cr.opts.Role == RoleRouteContainer && m.in.hasOwner() // on a link that the router has attached
	l.FromQueue = (m.via != nil && m.via.feedsClient) || isFromBroker || (isRouted && cr.opts.Role != RoleNormal)
	l.ToQueue = (m.held || m.via != nil || isRouted) && !l.FromQueue
	l.InTransaction = isTransactional(m.state)
	l.Copies = len(legs)
	if cr.servesClients() {
		l.Sender, tenant = new(cr.tapClient()), cr.remote.Load().tenant
	}
	for i := range legs {
		switch out := legs[i].out; {
		case out == nil:
			l.ToQueue = l.ToQueue || legs[i].sub == nil
		case out.conn.servesClients() && len(l.Consumers) < tap.MaxConsumers:
			l.Consumers, tenant = append(l.Consumers, out.conn.tapClient()), cmp.Or(tenant, out.conn.remote.Load().tenant)
		case out.conn.opts.Role.OfRouters() && len(l.Onward) < tap.MaxConsumers:
			l.Onward = append(l.Onward, tap.Cut(out.conn.remote.Load().container))
		case out.conn.opts.Broker != "":
			l.ToQueue = true
		}
	}
	return tenant
}

// tapClient describes the connection's client.
func (c *Conn) tapClient() tap.Client {
	p := c.remote.Load()
	return tap.Client{Router: c.r.opts.ID, Container: tap.Cut(p.container), User: tap.Cut(c.opts.User), Host: c.opts.Host, Space: string(p.tenant)}
}

// endTapLines completes the lines of a span that has ended, and passes them to their taps.
func (s *Span) endTapLines() {
	outcome := cmp.Or(s.tapOutcome, tap.NoOutcome)
	switch {
	case s.isPresettled && s.isDropped:
		outcome = tap.Dropped
	case s.isPresettled:
		outcome = tap.Presettled
	}
	for i := range s.tapLines {
		l := &s.tapLines[i].line
		l.Time, l.Took, l.Outcome, l.Error = s.Start, s.Took, outcome, tap.Cut(s.tapError)
		s.tapLines[i].tap.End(l)
	}
	s.tapLines = nil
}
