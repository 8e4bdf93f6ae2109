package external

import (
	"cmp"
	"slices"

	"qdrouter/internal/queuelink"
)

// A Path is one autolink through which a client can reach an external queue. A queue has several
// paths if several routers have the same autolink, as when they share a configuration file.
type Path struct {
	Host        queuelink.Host
	Cost        int32
	InUse       bool // the client's link takes this path now
	Coordinated bool // the client's transactions take the same connection to the broker
	Failed      bool // the client's latest attach on this path has failed
}

// ChoosePaths returns the Host of the best path to each queue (QUEUE 12.7). Among equal paths it
// chooses the first. A transacted consumer gets only the queues on its coordinator's connection, if
// there are any, and omitted counts the other queues.
func ChoosePaths(paths []Path, transactedConsumer bool) (hosts []queuelink.Host, omitted int) {
	var best []Path
	indexOf := map[string]int{}
	for _, p := range paths {
		queue := p.Host.ExternalQueue()
		if i, seen := indexOf[queue]; !seen {
			indexOf[queue] = len(best)
			best = append(best, p)
		} else if comparePaths(p, best[i]) < 0 {
			best[i] = p
		}
	}
	confined := transactedConsumer && slices.ContainsFunc(best, func(p Path) bool { return p.Coordinated })
	for _, p := range best {
		if p.Coordinated || !confined {
			hosts = append(hosts, p.Host)
		}
	}
	return hosts, len(best) - len(hosts)
}

// WithoutRepeats filters the paths of a browser, which must see no message twice. If several routers
// reach the same container id and address, at whichever endpoint, only one keeps its paths: the one in
// use, or else the one that reaches the most such queues, or else the one with the best path.
func WithoutRepeats(paths []Path) []Path {
	distinct, counts := map[[2]string]bool{}, map[[2]string]int{} // by router and queue, and by router and node
	for _, p := range paths {
		if key := [2]string{p.router(), p.Host.ExternalQueue()}; !distinct[key] {
			distinct[key] = true
			counts[[2]string{p.router(), p.node()}]++
		}
	}
	reach := func(p Path) int { return counts[[2]string{p.router(), p.node()}] }
	routerOf := map[string]string{}
	for _, p := range slices.SortedStableFunc(slices.Values(paths), func(a, b Path) int {
		return cmp.Or(trueFirst(!a.Failed, !b.Failed), trueFirst(a.InUse, b.InUse), cmp.Compare(reach(b), reach(a)), comparePaths(a, b))
	}) {
		routerOf[p.node()] = cmp.Or(routerOf[p.node()], p.router())
	}
	return slices.DeleteFunc(paths, func(p Path) bool { return routerOf[p.node()] != p.router() })
}

func (p Path) router() string {
	router, _ := p.Host.Names()
	return router
}

func (p Path) node() string {
	_, node := p.Host.ExternalNode()
	return node
}

// comparePaths orders the paths to one queue, the best first. The coordinator's path stays first
// after a failure, because no commit could succeed on another.
func comparePaths(a, b Path) int {
	return cmp.Or(trueFirst(a.Coordinated, b.Coordinated), trueFirst(!a.Failed, !b.Failed), cmp.Compare(a.Cost, b.Cost), trueFirst(a.InUse, b.InUse))
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
