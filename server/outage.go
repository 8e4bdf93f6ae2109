package server

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"qdrouter/internal/base/release"
	"qdrouter/internal/problem"
	"qdrouter/linkroute"
	"qdrouter/router"
)

// outages returns, by address key, the reason why each autolink to a broker is down: the broker is not connected, or it refused the
// link.
func (s *Server) outages() map[string]*router.Blocked {
	found := map[string]*router.Blocked{}
	for _, al := range s.autoLinks.List() {
		var b *router.Blocked
		switch al.Status {
		case "inactive":
			if s.followsLeader(al.ContainerID) {
				continue // the autolinks are active on the leader's router
			}
			b = s.brokerDown(&al)
		case "failed":
			name := cmp.Or(al.ExternalAddress, al.Address)
			b = &router.Blocked{
				Code: router.BlockedRefused, Router: s.cfg.Router().Str("id"),
				Text: fmt.Sprintf("The broker %s refused the link for %s: %s", cmp.Or(al.Connection, al.ContainerID), name, al.LastError),
			}
		default:
			continue
		}
		found[al.Key()] = b
	}
	return found
}

// brokerDown describes an autolink's disconnected broker, with the last error of its connector or, for a clustered broker, the
// member's state.
func (s *Server) brokerDown(al *linkroute.AutoLink) *router.Blocked {
	b := &router.Blocked{
		Code: router.BlockedBrokerDown, Router: s.cfg.Router().Str("id"),
		Text: fmt.Sprintf("The broker %s, which has %s, is not connected", cmp.Or(al.Connection, al.ContainerID), al.Address),
	}
	if m := s.Cluster(al.ContainerID); m != nil { // an embedded broker has no connector that could be down
		status := m.Status()
		b.Text = fmt.Sprintf("The cluster member %s, which has a replica of %s, is %s: %s",
			status.Member, al.Address, status.State, cmp.Or(status.Why, "it does not serve its queues yet"))
		return b
	}
	if failed := s.Broker(al.ContainerID); failed != nil && failed.Where() != nil {
		b.Text += ": " + failed.Where().Error()
		return b
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.connectors.All() {
		if !c.toBroker || (al.Connection != "" && c.name != al.Connection) {
			continue
		}
		if since, last := c.outage(); !since.IsZero() {
			b.Text += fmt.Sprintf(" since %s (%s)", since.UTC().Format("2006-01-02 15:04:05 UTC"), c.hostPort)
			if last != "" {
				b.Text += ": " + last
			}
			break
		}
	}
	return b
}

// outage returns the time since which the connector has been disconnected, zero if it is connected, and its last error.
func (c *connector) outage() (since time.Time, last string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.status == statusSuccess {
		return time.Time{}, c.lastError
	}
	return c.downSince, c.lastError
}

// detectProblems raises the mistakes in the connector's settings, and that it has no connection.
func (c *connector) detectProblems(router string, hasUplink bool, raise problem.Raise) {
	for _, p := range c.mistakes {
		raise(p)
	}
	since, why := c.outage()
	if since.IsZero() {
		return
	}
	peer, severity := "peer", problem.Critical
	if c.uplink && hasUplink {
		severity = problem.Warning
	}
	switch {
	case c.uplink:
		peer = "interior router"
	case c.toRouter:
		peer = "router"
	case c.toBroker:
		peer = "broker"
	}
	down := problem.ConnectorDown.New(severity, c.name, "Router %s has no connection to the %s at %s (connector %s): %s",
		router, peer, c.hostPort, c.name, cmp.Or(why, "it has not answered yet")).From(since)
	if strings.Contains(why, release.UpgradeStep) {
		down.Remedy = problem.UpgradeRemedy
	} else if c.ofRoster {
		down.Remedy = problem.UplinkRemedy(why)
	}
	raise(down)
}
