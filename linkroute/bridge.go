package linkroute

import (
	"qdrouter/internal/queuelink"
	"qdrouter/router"
)

// A bridgeLink is one of the two links of a replication bridge in an embedded broker of this
// router.
type bridgeLink struct {
	broker, bridge string
	direction      direction
}

// addForBridge creates a link route that serves one bridge. Its routeTarget is in neither the
// patterns nor the address table, so no client matches it and no other router learns of it.
func (s *LinkRoutes) addForBridge(k *router.Core, cfg LinkRoute, d direction) *linkRoute {
	cfg.ID = k.NextIdentity()
	lr := &linkRoute{LinkRoute: cfg, core: k, target: &routeTarget{}}
	s.bridges[bridgeLink{cfg.Broker, cfg.Bridge, d}] = lr
	return lr
}

// routeBridge routes the link of a bridge that has a connector, and returns nil for any other link.
func (s *LinkRoutes) routeBridge(q *router.LinkQuery, w attachRequest) *router.RoutedLink {
	if q.Broker == "" {
		return nil
	}
	bridge, _ := queuelink.ParseBridgeLinkName(q.Attach.Name)
	lr := s.bridges[bridgeLink{q.Broker, bridge, w.direction}]
	if lr == nil {
		return nil
	}
	c, _ := lr.target.choose(q.Reachable)
	if c == nil {
		return &router.RoutedLink{Refusal: errNoRoute}
	}
	q.Attach = q.Attach.Clone()
	return &router.RoutedLink{Conn: c, Attach: onwardAttach(q, q.Attach), Answer: replyBuilder(q, w, lr.target, true)}
}
