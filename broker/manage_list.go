package broker

import (
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/broker/queue"
	"qdrouter/internal/base/ordered"
)

// Kinds is a set of the kinds of nodes that management lists. Bridges and internal queues have no kind.
type Kinds uint8

// The kinds of nodes.
const (
	KindQueue Kinds = 1 << iota // one that is none of the others
	KindTopic
	KindSubscription
	KindSource // a replication log

	AllKinds = KindQueue | KindTopic | KindSubscription | KindSource
)

func (n *node) kind() Kinds {
	switch {
	case n.bridge != nil:
		return 0
	case n.topic != nil:
		return KindTopic
	case n.subscription != nil:
		return KindSubscription
	case n.role == queue.Log:
		return KindSource
	}
	return KindQueue
}

// A nodeIndex has the nodes of core.nodes in order, so that a list needs no sorting, and a tenant's list no scan of the others.
type nodeIndex struct {
	byName  ordered.Set[indexedNode]
	spelled ordered.Set[spelledNode] // those whose name differs from their address
}

// An indexedNode has the kind beside the node, so that a scan need not read the node.
type indexedNode struct {
	node *node
	kind Kinds
}

// Key implements ordered.Item.
func (e indexedNode) Key() string { return e.node.q.Definition.Name }

// A spelledNode is sorted by its address.
type spelledNode indexedNode

// Key implements ordered.Item.
func (e spelledNode) Key() string { return spelledKey(e.node.q.Definition.Name) }

func spelledKey(name string) string { return address.Plain(name) + "\x00" + name }

func (x *nodeIndex) add(n *node) {
	name, entry := n.q.Definition.Name, indexedNode{n, n.kind()}
	x.byName.Add(entry)
	if address.Plain(name) != name {
		x.spelled.Add(spelledNode(entry))
	}
}

func (x *nodeIndex) remove(name string) {
	x.byName.Delete(name)
	x.spelled.Delete(spelledKey(name))
}

// A List is a selection of a broker's nodes, sorted by name. Its members are fixed, and their statistics are read on request. A node that
// has been deleted meanwhile has no messages.
type List struct {
	broker *Broker
	nodes  []*node
}

// List returns the nodes of some kinds whose name or address starts with prefix.
func (b *Broker) List(kinds Kinds, prefix string) List {
	l := List{broker: b}
	k := b.lock()
	defer k.unlock()
	for e := range k.index.byName.WithPrefix(prefix) {
		if e.kind&kinds != 0 {
			l.nodes = append(l.nodes, e.node)
		}
	}
	if prefix == "" {
		return l
	}
	sorted := len(l.nodes)
	for e := range k.index.spelled.WithPrefix(prefix) {
		if e.kind&kinds != 0 && !strings.HasPrefix(e.node.q.Definition.Name, prefix) {
			l.nodes = append(l.nodes, e.node)
		}
	}
	if len(l.nodes) > sorted {
		slices.SortFunc(l.nodes, func(a, b *node) int { return strings.Compare(a.q.Definition.Name, b.q.Definition.Name) })
	}
	return l
}

// ListOne returns a list of the node with exactly that name. It is empty unless the node exists and has one of the kinds.
func (b *Broker) ListOne(kinds Kinds, name string) List {
	k := b.lock()
	defer k.unlock()
	if n := k.nodes[name]; n != nil && n.kind()&kinds != 0 {
		return List{b, []*node{n}}
	}
	return List{broker: b}
}

// Len returns the number of nodes.
func (l List) Len() int { return len(l.nodes) }

// Slice returns the nodes from index from up to, and without, index to.
func (l List) Slice(from, to int) List { return List{l.broker, l.nodes[from:to]} }

// Queues reads the nodes as queues.
func (l List) Queues() []QueueInfo {
	list := make([]QueueInfo, 0, len(l.nodes))
	l.each(func(k *core, n *node) { list = append(list, n.info(k)) })
	return list
}

// each calls f for the nodes in order. It holds the broker's lock, and yields it at intervals between calls.
func (l List) each(f func(*core, *node)) {
	k, y := l.broker.lockYielding()
	defer k.unlock()
	for _, n := range l.nodes {
		f(k, n)
		k.work++
		y.yieldIfDue()
	}
}
