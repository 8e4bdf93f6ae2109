package router

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/problem"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/incident"
)

// This file finds the problems of the router and its neighbours, and problem_link.go those of its
// clients (MG 18).

// DetectProblems calls raise for each of the router's current problems. It must not be called from
// the core, or concurrently.
func (r *Router) DetectProblems(raise problem.Raise) {
	for _, c := range r.allConns() {
		if p := c.problem.Load(); p != nil {
			raise(*p)
		}
		if t := c.traffic(); t != nil && t.Saturated {
			raise(c.saturation(t))
		}
		c.detectSessionLimit(raise)
	}
	if used, limit := r.budget.Used.Load(), r.budget.Limit.Load(); limit > 0 && used >= limit/4*3 {
		raise(problem.MessageMemory.New(problem.Warning, "messageMemory", "Buffered messages at router %s use %d of %d bytes of messageMemory", r.opts.ID, used, limit))
	}
	for user, left := range r.budget.UsersOverQuota() {
		raise(r.leftoverProblem(user, left))
	}
	r.detectLostRouters(raise)
	var brokers []directory.Broker
	r.callCore(func(co *core) { brokers = co.catalog.Lists().Brokers() })
	for _, b := range brokers {
		if b.Awaited > 0 && !b.Unwatched {
			raise(awaitedBroker(&b))
		}
	}
	r.callCore(func(co *core) { co.exchanges.detectProblems(raise) })
	r.detectLinkProblems(raise)
}

// leftoverProblem describes a user whose closed senders have left more bytes than its quota allows.
func (r *Router) leftoverProblem(user string, left int64) problem.Problem {
	p := problem.MessageMemory.New(problem.Warning, user, "Closed senders of %s have left %d bytes at router %s for queues that are full. "+
		"The quota is %d, so that user's new anonymous senders are slowed", user, left, r.opts.ID, r.budget.UserQuota())
	p.Remedy = "consume those queues, or raise maxMemoryPerUser and messageMemory"
	return p
}

// detectProblems raises a problem for each exchange that drops messages and whose bindings have
// never matched. An exchange that drops only some subjects is assumed to filter on purpose.
func (t *exchangeTable) detectProblems(raise problem.Raise) {
	const minDropped = 5
	for x := range t.all.All() {
		dropped := x.dropped.Load()
		if dropped < minDropped || slices.ContainsFunc(x.bindings, func(y *binding) bool { return y.matched.Load() > 0 }) {
			continue
		}
		p := problem.ExchangeUnmatched.New(problem.Info, x.cfg.Name, "Exchange %s (matchMethod %v) has dropped %d messages for %s, and none of its bindings has matched a subject",
			x.cfg.Name, x.cfg.Method, dropped, x.cfg.Address)
		p.Address = x.addr.key.Text()
		raise(p)
	}
}

// detectSessionLimit raises a problem if a client has reached maxSessions. The problem list keeps
// one entry for each user. Sessions must be counted because the client's library knows the limit,
// so the router never sees a failed attempt.
func (c *Conn) detectSessionLimit(raise problem.Raise) {
	peer := c.remote.Load()
	if c.opts.Role != RoleNormal {
		return
	}
	limit, used := cmp.Or(peer.maxSessions, c.opts.MaxSessions), uint32(0)
	if limit == 1 || limit >= maxSessions { // every client would be listed, or none
		return
	}
	c.lock().eng.Sessions(func(*amqp.Session) { used++ })
	c.unlock()
	if used >= limit {
		p := problem.SessionLimit.New(problem.Info, "user "+c.opts.User, "Client %v has %d sessions, and can begin no more (maxSessions); its user may have more such connections",
			c.problemPeer(), used)
		p.Owner = string(peer.tenant)
		p.Connection = c.opts.ID
		raise(p)
	}
}

// setProblem records a problem that lasts until the connection ends. It does not replace a problem
// of equal or higher severity.
func (c *Conn) setProblem(kind problem.Kind, severity problem.Severity, format string, args ...any) {
	if was := c.problem.Load(); was == nil || was.Severity < severity {
		c.problem.Store(new(kind.New(severity, c.ContainerID(), format, args...).From(time.Now())))
	}
}

// warnOfIrregularity logs an incident in which the router could not keep a guarantee, and adds it
// to the problem list.
func (r *Router) warnOfIrregularity(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	r.logf("ROUTER_CORE", Warning, "%s", text)
	r.opts.Problems.Note(problem.Irregular.New(problem.Info, text, "%s", text))
}

// noteMulticastGap adds a problem for operators if an edge router's lost connection to its interior
// router served multicast consumers. They may have missed messages, and neither they nor the
// senders are notified (EDGE 3.11).
func (e *edge) noteMulticastGap(lost *Conn) {
	var names []string
	for a, p := range e.proxies {
		if a.distribution() == Multicast && p.receiver.Wanted() {
			names = append(names, a.key.Text())
		}
	}
	if len(names) > 0 {
		e.core.opts.Problems.Note(problem.MulticastGap.New(problem.Info, e.core.opts.ID,
			"Edge router %s lost its connection to router %s, so the consumers of multicast addresses such as %s may have missed or repeated messages",
			e.core.opts.ID, lost.ContainerID(), slices.Min(names)))
	}
}

func (c *Conn) saturation(t *ConnectionTraffic) problem.Problem {
	use := problem.Saturation{From: c.r.opts.ID, To: c.ContainerID(), Rate: t.SendRate, Delay: t.QueueingDelay}
	for _, s := range t.Shares {
		use.Shares = append(use.Shares, problem.Share{Address: s.Address, Client: problem.Peer{Host: s.Host, Container: s.Container, User: s.User}, Rate: s.Rate})
	}
	return problem.Saturated.New(problem.Warning, c.ContainerID(), "%s", strings.TrimSuffix(use.Text()+". "+use.Users(), ". "))
}

// detectLostRouters raises a problem for each router that has recently disappeared and has not
// returned, and for edge routers that still share an id. Older losses are omitted, because the
// router cannot know whether an absent router is meant to return.
func (r *Router) detectLostRouters(raise problem.Raise) {
	reachable := map[string]bool{}
	for _, n := range r.Nodes() {
		reachable[n.ID] = n.Cost >= 0
	}
	events, _ := r.Events()
	hasReturned := map[string]bool{} // the router was connected after the event at hand
	for _, e := range slices.Backward(events) {
		hasReturned[e.Container] = hasReturned[e.Container] || e.What == incident.RouterReached || e.What == incident.RouterLeft
		reached, known := reachable[e.Container]
		lost := func(severity problem.Severity, whom string) {
			raise(problem.RouterLost.New(severity, e.Container, "Router %s has lost %s", r.opts.ID, whom).From(e.Time))
		}
		isRecentLoss := e.What == incident.RouterLost && r.opts.Mode != Edge && time.Since(e.Time) < problem.Window
		switch {
		case e.What == incident.DuplicateRouter && r.pathsToEdge(e.Container) > 1:
			raise(problem.DuplicateRouter.New(problem.Critical, e.Container, "%s", problem.Capitalize(e.Reason)).From(e.Time))
		case !isRecentLoss || reached || hasReturned[e.Container] || r.pathsToEdge(e.Container) > 0:
		case e.ConnectionID != 0 && r.ForgottenAt(e.Container) >= e.Time.UnixMilli():
		case e.ConnectionID != 0:
			lost(problem.Warning, e.Reason)
		case known:
			lost(problem.Warning, "router "+e.Container+", which has stopped or is cut off")
		default:
			lost(problem.Info, "router "+e.Container+", which is no longer part of the network")
		}
	}
}

// ForgottenAt returns when the last broker of a router was forgotten, in milliseconds since 1970: by an
// operator, by a retirement, or by that router itself. It returns 0 if one of its brokers is still known.
func (r *Router) ForgottenAt(id string) (at int64) {
	r.callCore(func(co *core) { at = co.catalog.Lists().ForgottenAt(id) })
	return at
}

// noteCut records that a connection between routers has ended without a close frame.
func (c *Conn) noteCut() {
	r, peer := c.r, c.ContainerID()
	if c.opts.Role == RoleEdge && c.opts.Incoming {
		r.NoteEvent(c.peerEvent(incident.RouterLost, "edge router "+peer+": "+c.closeReason()))
	}
	r.opts.Problems.Note(problem.RouterFlaps.New(problem.Warning, min(r.opts.ID, peer)+" "+max(r.opts.ID, peer),
		"Router %s keeps losing its connection to router %s", r.opts.ID, peer))
}

// noteClosedUplink records that an edge router's connection has ended with a close frame, as it does at a clean stop.
func (c *Conn) noteClosedUplink() {
	if c.opts.Role == RoleEdge && c.opts.Incoming {
		c.r.NoteEvent(c.peerEvent(incident.RouterLeft, "the edge router's connection was closed in order"))
	}
}

// noteEdgeReachable ends the loss of an edge router that has connected again, to any interior router.
func (r *Router) noteEdgeReachable(id string) {
	r.incidents.mu.Lock()
	isLost := r.incidents.history.IsLost(id)
	r.incidents.mu.Unlock()
	if isLost {
		r.NoteEvent(Failure{What: incident.RouterReached, Container: id, Reason: "the edge router has returned"})
	}
}

// pathsToEdge returns the number of local links and remote routers that lead to the edge router id.
func (r *Router) pathsToEdge(id string) int {
	a := r.lookup(address.NewKey(address.Edge, id))
	if a == nil {
		return 0
	}
	f := a.fwd.Load()
	return f.outs.len() + len(f.remotes)
}

func awaitedBroker(b *directory.Broker) problem.Problem {
	at, name := b.Host.Names()
	p := problem.BrokerOffline.New(problem.Critical, BrokerName(b.Host), "Broker %s of router %s ", name, at)
	if b.OfflineSince != 0 {
		p.Since = time.UnixMilli(b.OfflineSince)
	}
	switch {
	case b.Follower:
		p.Text += fmt.Sprintf("has %d queues, topics or templates that its cluster's leader lacks, so their clients wait", b.Awaited)
		p.Remedy = "give every member of the cluster the same queues, topics and templates, and finish any rolling upgrade"
	case b.Starting:
		p.Text += "has just started and has not reached a site with its replicas, so its clients wait"
		p.Remedy = fmt.Sprintf("repeat this check in %d seconds", timing.ReplicaPatience/time.Second)
	default:
		p.Text += fmt.Sprintf("has been offline for at least %s, so clients wait for %d of its queues, topics and templates",
			time.Since(cmp.Or(p.Since, time.Now())).Truncate(time.Second), b.Awaited)
	}
	return p
}
