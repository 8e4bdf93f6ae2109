package report

import (
	"context"
	"slices"
	"strings"

	"qdrouter/internal/relevance"
	"qdrouter/management/client"
	"qdrouter/management/client/compare"
)

// A survey is the set of routers that a diagnostic report queries, including edge routers. An unreachable router is part of the
// result, not an error.
type survey struct {
	opts        Options
	routers     []*routerView
	unreachable []unreachableRouter
	connected   string       // the router of the user's connection, or "" if the user has selected one with -r or -d
	start       routerOption // selects the router that has listed the others
	first       *routerView  // the router that the user has selected or connected to
}

// An unreachableRouter is a router that could not be queried, with the reason.
type unreachableRouter struct {
	id, reason string
	forbidden  bool // the router may be healthy: the user has no right to query it
	offline    bool // the network has no connection to it
	late       bool // there is a route to it, but a request has timed out
}

// silentRouter returns the entry for a router to which a request has failed.
func silentRouter(id string, err error) unreachableRouter {
	return unreachableRouter{id: id, reason: "it does not answer: " + err.Error(), late: client.Class(err) == "Timeout"}
}

// state says what is known of the router.
func (r unreachableRouter) state() string {
	if r.late {
		return "Router " + r.id + " or the network to it is slow or stalled"
	}
	return "Router " + r.id + " is unreachable"
}

func (r unreachableRouter) likeness() likeness {
	switch {
	case r.forbidden:
		return likeness{r.id, "may not be queried by this user"}
	case r.late:
		return likeness{r.id, "did not answer in time"}
	}
	return likeness{r.id, "are unreachable"}
}

// forbiddenRouter returns the entry for a router that the user may not query.
func forbiddenRouter(id string) unreachableRouter {
	return unreachableRouter{id: id, reason: "this user may query only the router that it is connected to", forbidden: true}
}

// newSurvey finds the routers of the network that the agent at address belongs to.
func newSurvey(ctx context.Context, open Open, address string, opts Options) (*survey, error) {
	s, err := newInteriorSurvey(ctx, open, address, opts)
	if err != nil {
		return nil, err
	}
	s.addEdgesOf(ctx, open, s.edgeIDs())
	return s, ctx.Err()
}

// newInteriorSurvey is newSurvey without the edge routers of the interior ones.
func newInteriorSurvey(ctx context.Context, open Open, address string, opts Options) (*survey, error) {
	s := &survey{opts: opts}
	here, err := s.startingRouter(ctx, open, address)
	if err != nil {
		return nil, err
	}
	if here.router != s.connected {
		s.start = here.targetOption()
	}
	nodes, err := here.agent.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	if len(nodes) < 2 {
		s.routers = append(s.routers, here)
		return s, nil
	}
	known, err := here.query("router.node", nil, 0)
	if err != nil {
		return nil, err
	}
	lost := map[string]bool{}
	for node := range known.all() {
		lost[node.text("id")] = node.isLost()
	}
	var interior []*routerView
	for _, node := range nodes {
		id := nodeID(node)
		if lost[id] {
			s.unreachable = append(s.unreachable, unreachableRouter{id: id, reason: "it has stopped or lost all its inter-router connections", offline: true})
			continue
		}
		if id == here.router {
			interior = append(interior, here)
			continue
		}
		interior = append(interior, &routerView{router: id, address: strings.TrimPrefix(node, "amqp:/")})
	}
	s.addRouters(ctx, open, interior)
	return s, nil
}

// surveyOne returns a survey of only the router whose agent is at address.
func surveyOne(ctx context.Context, open Open, address string, opts Options) (*survey, error) {
	s := &survey{opts: opts}
	agent, err := open(ctx, address)
	if err != nil {
		return nil, err
	}
	p := &routerView{ctx: ctx, agent: agent, opts: opts}
	own, err := p.query("router", nil, 0)
	if err != nil {
		return nil, err
	}
	p.router, p.edge = own.first().text("id"), own.first().text("mode") == "edge"
	s.routers = append(s.routers, p)
	return s, nil
}

// startingRouter returns the router whose agent is at address. For an edge router with an active uplink it returns the interior
// router instead, which knows the topology.
func (s *survey) startingRouter(ctx context.Context, open Open, address string) (*routerView, error) {
	alone, err := surveyOne(ctx, open, address, s.opts)
	if err != nil {
		return nil, err
	}
	here := alone.routers[0]
	s.first = here
	if !selectsRouter(address) {
		s.connected = here.router
	}
	if !here.edge {
		return here, nil
	}
	peers, err := here.peers()
	if err != nil {
		return nil, err
	}
	for _, c := range peers {
		if !c.uplink {
			continue
		}
		beyond, err := surveyOne(ctx, open, "_topo/0/"+c.container+"/$management", s.opts)
		if err == nil {
			return beyond.routers[0], nil
		}
		hub := silentRouter(c.container, err)
		if client.Class(err) != "Timeout" {
			hub.reason, hub.forbidden = "it does not allow this user or edge router to query it or the routers behind it", compare.IsForbidden(err)
		}
		s.unreachable = append(s.unreachable, hub)
	}
	return here, nil
}

// addRouters opens the agents that are not open yet, and adds each router to the survey or records it as unreachable.
func (s *survey) addRouters(ctx context.Context, open Open, routers []*routerView) {
	failures := askEach(s.opts, routers, func(p *routerView) (err error) {
		if p.agent == nil {
			p.ctx, p.opts = ctx, s.opts
			p.agent, err = open(ctx, p.address)
		}
		return err
	})
	for i, p := range routers {
		switch err := failures[i]; {
		case err == nil:
			s.routers = append(s.routers, p)
		case compare.IsForbidden(err):
			s.unreachable = append(s.unreachable, forbiddenRouter(p.router))
		default:
			s.unreachable = append(s.unreachable, silentRouter(p.router, err))
		}
	}
}

// edgeIDs returns the sorted ids of the edge routers that are connected to the survey's interior ones.
func (s *survey) edgeIDs() []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(askEach(s.opts, s.routers, (*routerView).connectedEdges)...))))
}

// addEdgesOf adds the edge routers with these ids.
func (s *survey) addEdgesOf(ctx context.Context, open Open, ids []string) {
	var edges []*routerView
	for _, id := range ids {
		edges = append(edges, &routerView{router: id, edge: true, address: "_edge/" + id + "/$management"})
	}
	s.addRouters(ctx, open, edges)
}

// close detaches the links to the survey's agents, for a report that makes many surveys on one connection.
func (s *survey) close() {
	for _, p := range s.routers {
		p.agent.Close()
	}
	if !slices.Contains(s.routers, s.first) {
		s.first.agent.Close()
	}
}

// connectedEdges returns the ids of an interior router's edge routers. It records a failure in p.
func (p *routerView) connectedEdges() (ids []string) {
	if p.edge {
		return nil
	}
	// The filter always keeps the connections of routers. Filtering by $management drops nearly all others.
	peers, err := p.with(relevance.Property, "$management").queryIfAllowed("connection", "role", "dir", "container", "restricted")
	if err != nil {
		p.failure = err
		return nil
	}
	for c := range peers.all() {
		if c.text("role") == "edge" && c.text("dir") == "in" {
			ids = append(ids, c.text("container"))
			if c.isTrue("restricted") {
				p.restrictedEdges = append(p.restrictedEdges, c.text("container"))
			}
		}
	}
	return ids
}
