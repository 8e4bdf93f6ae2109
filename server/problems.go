package server

import (
	"slices"
	"strings"

	"qdrouter/broker/store"
	"qdrouter/internal/problem"
	"qdrouter/router"
	"qdrouter/web"
)

// detectProblems asks each part of the router for its current problems (MG 18).
func (s *Server) detectProblems(raise problem.Raise) {
	id := s.cfg.Router().Str("id")
	s.mu.Lock()
	running, listeners, connectors := s.running, slices.Collect(s.listeners.All()), slices.Collect(s.connectors.All())
	brokers := map[string]embeddedBroker{}
	for name, m := range s.brokers {
		brokers[name] = *m // a change of leader replaces its broker
	}
	s.mu.Unlock()
	if !running {
		return
	}
	for _, l := range listeners {
		l.detectProblems(id, raise)
	}
	hasUplink := slices.ContainsFunc(connectors, func(c *connector) bool { return c.uplink && c.connected() })
	for _, c := range connectors {
		c.detectProblems(id, hasUplink, raise)
	}
	if s.mode() == router.Edge {
		detectNoUplink(id, connectors, raise)
	}
	for name, m := range brokers {
		if err := m.Stalled(stallLimit); err != nil {
			raise(problem.Stalled.New(problem.Critical, name, "%s", problem.Capitalize(err.Error())))
			continue // its lock may be held
		}
		m.DetectProblems(id, raise)
		if m.cluster != nil && m.Where() != nil { // its member reports a full or failed disk
			store.Stats{Damaged: m.cluster.StoreStats().Damaged}.DetectProblems(name, id, raise)
		}
		if m.cluster != nil {
			s.detectClusterProblems(name, m.cluster, raise)
		}
	}
	for _, p := range s.sharedProblems() {
		raise(p)
	}
	s.router.DetectProblems(raise)
	s.agent.DetectProblems(stallLimit, raise)
	s.autoLinks.DetectProblems(id, func(name string) bool { return brokers[name].Broker != nil }, s.servedElsewhere, raise)
	s.policy.DetectProblems(id, raise)
	s.sasl.DetectProblems(raise)
	s.logs.DetectProblems(raise)
	s.issuers.detectProblems(id, raise)
	for _, name := range s.profiles.names() {
		if p := s.profiles.get(name); p != nil {
			p.DetectProblems(name, raise)
		}
	}
	if _, why := s.StateFile(); why != "" {
		raise(problem.StateFile.New(problem.Warning, id, "Router %s will not remember the network's queues and topics after a restart: %s", id, why))
	}
	if t := s.Tracing(); t.LastError != "" {
		raise(problem.SpanExport.New(problem.Warning, t.Endpoint, "Spans cannot be exported to %s: %s", t.Endpoint, t.LastError))
	}
}

// detectNoUplink raises that none of an edge router's connectors is an uplink, and names one that may be meant as such.
func detectNoUplink(id string, connectors []*connector, raise problem.Raise) {
	if slices.ContainsFunc(connectors, func(c *connector) bool { return c.uplink }) {
		return
	}
	p := problem.NoUplink.New(problem.Info, id, "Edge router %s is not part of a network, because it has no connector of role edge", id)
	if i := slices.IndexFunc(connectors, func(c *connector) bool { return !c.toBroker }); i >= 0 {
		p.Text += ": its connector " + connectors[i].name + " to " + connectors[i].hostPort + " has role normal"
	}
	raise(p)
}

// problemSamples counts the problems. It names no subjects or tenants, because /metrics needs no
// login.
func (s *Server) problemSamples() []web.Sample {
	const (
		help       = "entries in the router's list of problems; absent for a kind that has none"
		tenantHelp = "those of qdr_problems that are in the address space of a tenant of the router's listeners; absent for a kind that has none"
	)
	count := func(samples []web.Sample, name, help string, p problem.Problem) []web.Sample {
		labels := [][2]string{{"kind", string(p.Kind)}, {"severity", p.Severity.String()}}
		if len(samples) == 0 || !slices.Equal(samples[len(samples)-1].Labels, labels) {
			samples = append(samples, web.Sample{Name: name, Help: help, Labels: labels})
		}
		samples[len(samples)-1].Value += float64(max(p.Omitted, 1))
		return samples
	}
	var all, ofTenants []web.Sample
	spaces := s.tenantSpaces()
	for _, p := range s.problems.Current() {
		all = count(all, "qdr_problems", help, p)
		if space, _, inSpace := strings.Cut(p.Owner, "/"); inSpace && spaces[space] {
			ofTenants = count(ofTenants, "qdr_tenant_problems", tenantHelp, p)
		}
	}
	return append(all, ofTenants...)
}

// tenantSpaces returns the names of the address spaces that this router's listeners lead to. An
// address alone does not show a tenant, because any address may contain a slash.
func (s *Server) tenantSpaces() map[string]bool {
	spaces := map[string]bool{}
	s.mu.Lock()
	for l := range s.listeners.All() {
		if l.multiTenant {
			spaces[l.policyVhost] = true
		}
	}
	s.mu.Unlock()
	if spaces[""] { // its clients choose a vhost
		delete(spaces, "")
		for _, v := range s.policy.Vhosts() {
			spaces[v.Vhost] = true
		}
	}
	return spaces
}

// servedElsewhere reports whether another router has a receiver for an address key.
func (s *Server) servedElsewhere(key string) bool {
	found := s.router.Addresses(key)
	return len(found) > 0 && found[0].Remotes > 0
}
