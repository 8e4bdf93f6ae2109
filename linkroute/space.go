package linkroute

import (
	"cmp"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/router"
)

// direction is the direction of a link's messages, as seen by the router that the client attached
// to. The clients of an "in" route are senders.
type direction uint8

const (
	in direction = iota
	out
)

func parseDirection(s string) (d direction, ok bool) {
	switch s {
	case "in":
		return in, true
	case "out":
		return out, true
	}
	return 0, false
}

func (d direction) String() string {
	if d == in {
		return "in"
	}
	return "out"
}

// A routeTarget holds the destinations for one link route key: local connections, and other routers
// that serve the key.
type routeTarget struct {
	key         address.Key
	conns       []servingConn  // the local destinations in round-robin order, the next one first (RT L16)
	remotes     []remoteRouter // the other routers that serve the key, sorted by index
	lastRemote  int            // index of the router used last; 0 = none since the costs changed (RT L17)
	localRoutes int            // number of local link routes with this key

	namingByClient int // number of local link routes with NamesByClient

	// The prefixes to add and to remove on the way to a local container. They come from the first
	// link route with the pattern (RT L6, L14).
	addPrefix, delPrefix string
	table                *router.RouteHold // pins the key in the address table; nil while there is no local link route
}

// servingConn is a connection that serves a routeTarget.
type servingConn struct {
	conn *router.Conn
	n    int // the number of link routes that lead to conn
}

// remoteRouter is another router that serves a routeTarget.
type remoteRouter struct {
	id    string
	index int // the router's index, from 1, which orders the round-robin
}

// addConn adds a connection for one link route. Several routes may add the same connection.
func (s *routeTarget) addConn(c *router.Conn) {
	for i := range s.conns {
		if s.conns[i].conn == c {
			s.conns[i].n++
			return
		}
	}
	s.conns = append(s.conns, servingConn{c, 1})
}

// removeConn undoes one addConn.
func (s *routeTarget) removeConn(c *router.Conn) {
	for i := range s.conns {
		if s.conns[i].conn == c {
			s.conns[i].n--
			if s.conns[i].n == 0 {
				s.conns = slices.Delete(s.conns, i, i+1)
			}
			return
		}
	}
}

// setRemote records whether another router serves the target.
func (s *routeTarget) setRemote(id string, index int, serves bool) {
	s.remotes = slices.DeleteFunc(s.remotes, func(r remoteRouter) bool { return r.id == id })
	if serves {
		s.remotes = append(s.remotes, remoteRouter{id, index})
		slices.SortFunc(s.remotes, func(a, b remoteRouter) int { return cmp.Compare(a.index, b.index) })
	}
}

// choose picks the destination of a link, round-robin among the local connections, or else among
// the reachable routers, whatever their cost (RT L16, L17). Both results are empty if there is no
// destination.
func (s *routeTarget) choose(reachable func(router string) bool) (c *router.Conn, id string) {
	if len(s.conns) > 0 {
		first := s.conns[0]
		s.conns = append(s.conns[1:], first)
		return first.conn, ""
	}
	for _, after := range []int{s.lastRemote, 0} {
		for _, r := range s.remotes {
			if r.index > after && reachable(r.id) {
				s.lastRemote = r.index
				return nil, r.id
			}
		}
	}
	return nil, ""
}

// chooseAmong picks a link's destination, a local connection or a router id, from targets that have
// the same pattern in different spellings. It prefers local connections. sp is nil if there is no
// destination.
func chooseAmong(spaces []*routeTarget, reachable func(router string) bool) (sp *routeTarget, c *router.Conn, id string) {
	for _, local := range []bool{true, false} {
		for _, sp := range spaces {
			if local != (len(sp.conns) > 0) {
				continue
			}
			if c, id := sp.choose(reachable); c != nil || id != "" {
				return sp, c, id
			}
		}
	}
	return nil, nil, ""
}

// toExternal translates an address to the form that a local container uses (RT L14).
func (s *routeTarget) toExternal(address string) string {
	if len(address) > len(s.delPrefix) {
		address = strings.TrimPrefix(address, s.delPrefix)
	}
	return s.addPrefix + address
}

// fromExternal translates the address in a container's reply back. was is the address that was
// passed to toExternal.
func (s *routeTarget) fromExternal(address, was string) string {
	if s.addPrefix != "" && len(address) > len(s.addPrefix) {
		address = strings.TrimPrefix(address, s.addPrefix)
	}
	if s.delPrefix != "" && len(was) > len(s.delPrefix) && strings.HasPrefix(was, s.delPrefix) {
		address = s.delPrefix + address
	}
	return address
}

func (s *routeTarget) empty() bool { return s.localRoutes == 0 && len(s.remotes) == 0 }
