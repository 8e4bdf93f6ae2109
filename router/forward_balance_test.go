package router

import (
	"slices"
	"testing"

	"qdrouter/amqp"
	"qdrouter/router/internal/annotation"
	"qdrouter/router/linkstate"
)

// A staleRouter is a router of a triangle, whose routes to two routers with consumers lead to its neighbours.
type staleRouter struct {
	*Router
	fwd      forwarding
	isOnPath bool // it takes itself for a part of the message's path, and so needs no detour
}

// staleTriangle returns three routers, and the router at the end of each link. Three bits of layout describe a router: the
// neighbour towards each consumer, and isOnPath.
func staleTriangle(layout int) (routers [3]staleRouter, ends map[*outLink]*staleRouter) {
	ids := [3]string{"A", "B", "C"}
	ends = map[*outLink]*staleRouter{}
	for i := range routers {
		r, bits := &routers[i], layout>>(3*i)
		r.Router, r.isOnPath = &Router{node: "0/" + ids[i], opts: Options{Area: "0"}}, bits&4 != 0
		for consumer := range 2 {
			next := (i + 1 + bits>>consumer&1) % 3
			out, route := &outLink{link: link{conn: new(Conn)}, capacity: 250}, &nodeRoute{via: &neighbour{}, cost: int32(2 + consumer)}
			ends[out] = &routers[next]
			route.via.id.Store(&ids[next])
			route.via.data[0].Store(out)
			if r.isOnPath {
				route.origins = linkstate.Set{1}
			}
			n := &node{}
			n.route.Store(route)
			r.fwd.remotes = append(r.fwd.remotes, n)
		}
	}
	return routers, ends
}

// TestDetoursFormNoLoop: whatever routes the routers of a triangle have, a presettled message gets a detour only at its first
// visit to a router, and only to a router that it has not passed. A loop can therefore consist only of ordinary hops (RT F23a).
func TestDetoursFormNoLoop(t *testing.T) {
	const maxHops = 10 // stands for Router.hopLimit, which ends a loop of ordinary hops
	mostDetours := 0
	for layout := range 1 << 9 {
		routers, ends := staleTriangle(layout)
		trace, detours := amqp.List{"0/origin"}, 0
		for r := &routers[0]; len(trace) < maxHops; {
			m := &message{in: &inLink{}, settled: true, fwd: &r.fwd, to: newEntry("", Balanced)}
			m.notes = annotation.Section{Trace: amqp.AppendValue(nil, trace), Hops: len(trace)}
			legs := r.distribute(m, m.to, m.fwd, nil)
			if len(legs) == 0 {
				break
			}
			next := ends[legs[0].out]
			if !r.isOnPath {
				detours++
				if slices.Contains(trace, any(r.node)) || slices.Contains(trace, any(next.node)) {
					t.Fatalf("layout %09b: %s gives a detour through %s to a message that has passed %v", layout, r.node, next.node, trace)
				}
			}
			trace, r = append(trace, r.node), next
		}
		mostDetours = max(mostDetours, detours)
	}
	if mostDetours != 2 {
		t.Errorf("a message got at most %d detours, want 2", mostDetours)
	}
}
