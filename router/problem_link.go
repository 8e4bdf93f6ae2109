package router

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/internal/problem"
)

// minRejections is the number of rejections below which a consumer does not count as rejecting
// everything.
const minRejections = 5

// A linkWatch measures how long a link has been blocked, and how long it has waited for more of an incomplete message.
type linkWatch struct{ blockage, chunks problem.Watch }

// detectLinkProblems raises the problems that block this router's clients and external brokers. If
// the cause is at another router or in an embedded broker, that router or broker raises the problem
// instead.
func (r *Router) detectLinkProblems(raise problem.Raise) {
	links, _ := r.links.all()
	q := r.newDiagnosis(r.now())
	for _, l := range links {
		if !l.conn.servesClients() {
			continue
		}
		if s, suspect := q.inspect(l); suspect {
			s.judgeConsumer(raise)
			s.judgeAwaitedSender(raise)
			s.judgeBlockage(raise)
		}
	}
}

// A suspectLink is the state of a link that may have a problem.
type suspectLink struct {
	l    *link
	info LinkInfo
	key  address.Key
	now  time.Duration

	embedded, external bool     // the link uses a queue of an embedded or an external broker
	blocked            *Blocked // why the link is blocked, or nil
	awaited            *Conn    // the sender of the incomplete message that the link waits for, or nil
	awaitedIsHeld      bool     // the incomplete message is held for the consumer, so other messages pass it
	arrived            uint32
}

// inspect reads a link's state and reports whether the link may have a problem. It creates l.watch
// for a suspect link, and clears it for a healthy link.
func (q *diagnosis) inspect(l *link) (s suspectLink, suspect bool) {
	s = suspectLink{l: l, now: time.Duration(q.now)}
	if l.in != nil {
		s.blocked = q.diagnoseSender(l.in)
	} else {
		s.blocked, _ = q.diagnoseReceiver(l.out)
	}
	l.conn.lock()
	s.embedded, s.external = l.usesQueue() && !l.queueEnd.external, l.usesQueue() && l.queueEnd.external
	s.awaited, s.arrived = l.awaitedSender()
	s.awaitedIsHeld = s.awaited != nil && l.out.queue.at(0).isHeldForConsumer()
	suspect = s.blocked != nil || s.awaited != nil || s.mayHaveConsumerProblem()
	l.conn.unlock()
	if !suspect {
		l.watch = nil
		return s, false
	}
	if l.watch == nil {
		l.watch = &linkWatch{}
	}
	s.info = l.info(q.now)
	s.key = address.Key(s.info.OwningAddr)
	return s, s.key != "" && (s.key.Class() == address.Mobile || s.info.Peer != 0)
}

// mayHaveConsumerProblem reports whether judgeConsumer needs to examine the link. The link's
// connection must be locked.
func (s *suspectLink) mayHaveConsumerProblem() bool {
	return s.isConsumer() && (s.l.counts.Rejected >= minRejections || s.omitsShards())
}

// isConsumer reports whether the link leads to a consumer whose problems the router must detect. An
// embedded broker detects the problems of its own consumers.
func (s *suspectLink) isConsumer() bool { return s.l.out != nil && !s.embedded }

// omitsShards reports whether the link is a transacted consumer of a queue that is spread over
// several external brokers, and receives only from those on its coordinator's connection.
func (s *suspectLink) omitsShards() bool {
	return s.external && s.l.out != nil && s.l.out.omitsShards.Load()
}

// causedBy returns a problem of the link's address that the peer of c causes. Only operators may
// read it.
func (s *suspectLink) causedBy(c *Conn, kind problem.Kind, severity problem.Severity, format string, args ...any) problem.Problem {
	p := kind.New(severity, fmt.Sprintf("%s, connection %d", s.key.Text(), c.opts.ID), format, args...)
	p.Address, p.Connection = s.key.Text(), c.opts.ID
	return p
}

// blame returns a problem that the link's own peer causes, which its tenant may read.
func (s *suspectLink) blame(kind problem.Kind, severity problem.Severity, format string, args ...any) problem.Problem {
	p := s.causedBy(s.l.conn, kind, severity, format, args...)
	p.Owner = string(s.l.conn.remote.Load().tenant)
	return p
}

// judgeConsumer raises a problem for a consumer that rejects nearly every message, or cannot use
// all shards of its queue.
func (s *suspectLink) judgeConsumer(raise problem.Raise) {
	c, i, name := s.l.conn, &s.info, s.key.Text()
	if s.isConsumer() && i.Rejected >= max(minRejections, 9*i.Accepted) {
		raise(s.blame(problem.ConsumerRejects, problem.Warning, "Address %s: %s %v has rejected %d of %d messages",
			name, c.peerNoun(), c.problemPeer(), i.Rejected, i.Rejected+i.Accepted))
	}
	if s.omitsShards() {
		raise(s.blame(problem.ShardsOmitted, problem.Warning,
			"Address %s: Consumer %v uses transactions, and so gets messages only from the shards on its coordinator's connection", name, c.problemPeer()))
	}
}

// judgeAwaitedSender raises a problem for a sender that has stalled in the middle of a message, if
// nothing else blocks the receiver's link.
func (s *suspectLink) judgeAwaitedSender(raise problem.Raise) {
	if s.awaited == nil || s.blocked != nil {
		s.l.watch.chunks = problem.Watch{}
		return
	}
	idle := s.l.watch.chunks.Unchanged(s.arrived, s.now)
	if idle < stuckLimit {
		return
	}
	effect := "others wait behind it"
	if s.awaitedIsHeld {
		effect = "its consumer gets it only when it is complete"
	}
	raise(s.causedBy(s.awaited, problem.SenderStuck, problem.Warning,
		"A message of %s for %s has stopped arriving halfway, and %s", s.awaited.describeSender(), s.key.Text(), effect))
}

// judgeBlockage raises the operator's problem that corresponds to s.blocked, the reason why the
// link's messages wait.
func (s *suspectLink) judgeBlockage(raise problem.Raise) {
	l, i, name := s.l, &s.info, s.key.Text()
	awaitsPeer := s.blocked != nil && slices.Contains([]string{codeNoCredit, codeUnsettled, codeNotReading, codeDraining}, s.blocked.Code)
	if !awaitsPeer {
		l.watch.blockage = problem.Watch{}
	}
	if s.blocked == nil {
		return
	}
	// Omit the advice to forget a broker. Only a tool that sees all routers can tell whether
	// following it is safe.
	text, _, _ := strings.Cut(s.blocked.Text, forgetAdvice)
	blocked := func(kind problem.Kind, severity problem.Severity) {
		p := kind.New(severity, name, "Address %s is blocked: %s", name, text).Of(name)
		if s.blocked.User != "" {
			p.NamedUser = s.blocked.User
			p.AnonymousText = fmt.Sprintf("Address %s is blocked: %s", name, s.blocked.Anonymous().Text)
		}
		raise(p)
	}
	firstPhase := s.key == address.MobileKey('0', name) // in a later phase, the messages wait at a broker
	switch code := s.blocked.Code; {
	case code == blockedRateLimit, code == codeMemory: // reported for the user or the router, not for each link
	case code == codeNoConsumer:
		if firstPhase {
			blocked(problem.NoReceiver, problem.Warning)
		}
	case awaitsPeer:
		// The link's oldest message may have aged before this blockage, for example during an outage.
		isNew := l.watch.blockage.Unchanged(0, s.now) < stuckLimit
		switch ofQueue, _ := l.conn.r.core.catalog.QueueAt(s.key); {
		case isNew, s.blocked.Slow, s.embedded: // only the broker knows how slow its consumers may be
		case l.out != nil && ofQueue && (i.Peer != 0 || !firstPhase): // a link route or waypoint hides the consumer from the broker
			raise(s.blame(problem.ConsumerIdle, problem.Warning, "Address %s: %s", name, text))
		case l.out != nil && (s.external || i.Peer != 0 || !firstPhase): // a broker keeps the other messages
			raise(s.blame(problem.ConsumerStuck, problem.Warning, "Address %s: %s", name, text))
		case l.out != nil:
			raise(s.blame(problem.ConsumerStuck, problem.Critical, "Address %s is blocked: %s", name, text))
		case s.external || (i.Peer != 0 && l.conn.opts.Role == RoleNormal):
			blocked(problem.ConsumerStuck, problem.Critical)
		}
	default:
		blocked(problem.Unavailable, problem.Critical)
	}
}

// awaitedSender returns the connection that is sending the incomplete message at the head of the
// link's queue, if that message blocks other messages or is held until it is complete. Otherwise it
// returns nil. progress changes whenever more of the message arrives. The link's connection must be
// locked.
func (l *link) awaitedSender() (sender *Conn, progress uint32) {
	if l.out == nil || l.out.queue.n == 0 {
		return nil, 0
	}
	head := l.out.queue.at(0)
	s := head.stream
	if s == nil || s.from == nil || s.from.sess.streams.closed.Load() || !s.awaitsChunks() {
		return nil, 0
	}
	if l.out.queue.n < 2 && !head.isHeldForConsumer() {
		return nil, 0
	}
	return s.from.conn, head.arrivedAt + uint32(s.size)
}

func (c *Conn) describeSender() string {
	if c.opts.Role.OfRouters() {
		return "a client behind router " + c.ContainerID()
	}
	return c.problemPeer().String()
}

func (c *Conn) problemPeer() problem.Peer {
	return problem.Peer{Host: c.opts.Host, Container: c.ContainerID(), User: c.opts.User}
}
