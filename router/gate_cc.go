package router

import (
	"fmt"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/external"
	"qdrouter/router/internal/gate"
)

// RabbitMQ sends a copy of a message to each routing key in the annotation x-cc, with the rights of
// the router's login. A sender could thus bypass policy. Only the sender's router knows the
// sender's allowed targets, so that router checks the x-cc of every message that can reach RabbitMQ
// (SEC 12.5 to 12.7).

var rejectUnreadableCC = rejection(amqp.ErrCondUnauthorizedAccess, fmt.Sprintf("policy cannot check the message's destinations: the sections before "+
	"its body must be valid and end within %d bytes, and x-cc must be a list of at most %d strings", maxMessageHeadSize, external.MaxCC))

func rejectCC(key string) amqp.Raw {
	return rejection(amqp.ErrCondUnauthorizedAccess, fmt.Sprintf(
		"policy violation on target: the annotation x-cc names %.100q, which this router cannot match to one of the user's targets", key))
}

// checksCC reports whether x-cc must be checked in the link's messages. That applies to a sender
// whose targets policy limits, but not to a broker's deliveries to its consumers.
func (in *inLink) checksCC() bool {
	return in.limitedTargets && !in.external && !in.fromQueue && (!in.isRouted() || !in.pair.toConsumer)
}

// shortHead is the length in bytes up to which an incomplete message is searched for its body after
// every frame. A longer message must double in length between searches, or tiny frames would cost
// quadratic time.
const shortHead = 2048

// awaitsBody reports whether a message must not be streamed yet, because x-cc could still follow.
// head is the part that has arrived.
func (p *partialDelivery) awaitsBody(head []byte) bool {
	if !p.in.checksCC() || p.hasBody || len(head) >= maxMessageHeadSize {
		return false
	}
	if p.searchedLen <= shortHead || len(head) >= 2*p.searchedLen {
		p.searchedLen, p.hasBody = len(head), external.ReadCC(head).HasBody
	}
	return !p.hasBody
}

// checkCC sets m.ccRefusal unless the sender may send to each destination in x-cc. It blocks on a
// call to the core if x-cc is unreadable or names a destination.
func (cr *connReader) checkCC(m *message) {
	if !m.in.checksCC() || m.refusal != nil {
		return
	}
	cc := external.ReadCC(m.payload)
	cc.Unreadable = cc.Unreadable || (m.incomplete && !cc.HasBody)
	if len(cc.Keys) == 0 && !cc.Unreadable {
		return
	}
	var name string
	far, refusal := m.routedLink(), rejectUnreadableCC
	switch {
	case m.in.anonymous && m.to != nil:
		name = m.to.key.Text()
	case m.in.anonymous || far != nil:
		name = cr.remote.Load().tenant.Full(address.Plain(m.address()))
	default:
		name = address.Plain(m.address())
	}
	to := m.in.addr.Load()
	if m.route != nil || m.state != nil {
		to = nil
	} else if m.in.anonymous {
		to = m.to
	}
	cr.r.callCore(func(co *core) {
		if far == nil && !co.maySendToBroker(to) {
			refusal = nil
		} else if !cc.Unreadable {
			refusal = ccCheck{co, cr.Conn, cr.principal(), name}.refusalOf(cc.Keys, far)
		}
	})
	m.ccRefusal = refusal
}

// maySendToBroker reports whether an address may lead to an external broker. to is nil if the
// address table does not decide the destination.
func (co *core) maySendToBroker(to *addressEntry) bool {
	if to != nil && to.exchange == nil && co.isFinalPhase(to.key) {
		return slices.ContainsFunc(co.external.byName[to.key.Text()], func(q *ExternalQueue) bool { return q.forSenders() && q.entry == to })
	}
	viaUplink := co.edge != nil && (co.edge.directory == nil || co.edge.directory.hasBrokerPath)
	return viaUplink || co.catalog.KnowsBrokerPath() || co.linkRoutes.hadDestination.Load()
}

// capBrokerPath tells an edge router that the network has a path to an external broker. The queue
// directory has the same information, but arrives only after the uplink has started to carry
// messages.
const capBrokerPath amqp.Symbol = "qd.broker-path"

// withBrokerPath adds capBrokerPath to the capabilities of an edge router's tracking link, if the
// network has such a path.
func (co *core) withBrokerPath(offered amqp.Raw) amqp.Raw {
	if !co.catalog.KnowsBrokerPath() {
		return offered
	}
	return amqp.AppendValue(nil, append(offered.Symbols(), capBrokerPath))
}

// isFinalPhase reports whether a key leads from a waypoint to its consumers, and to no fallback.
func (co *core) isFinalPhase(key address.Key) bool {
	cfg := co.configFor(key.Text())
	return cfg.changesPhase() && !cfg.Fallback && key == address.MobileKey(byte('0'+cfg.EgressPhase), key.Text())
}

// mayReachCCBroker reports whether a message may reach a broker that obeys x-cc. It is false only
// if every destination is a peer of this router that ignores x-cc. It is true for a queue, which
// may forward the message, and for a transaction, which chooses the destination at its commit.
func (m *message) mayReachCCBroker() bool {
	if far := m.routedLink(); far != nil {
		return far.mayReachCCBroker()
	}
	return m.queueEnd() != nil || m.state != nil || m.in.beyond != nil || m.fwd.mayReachCCBroker()
}

func (f *forwarding) mayReachCCBroker() bool {
	return len(f.remotes) > 0 || f.exchange != nil || f.fallback != nil || slices.ContainsFunc(f.outs.appendTo(nil), (*outLink).mayReachCCBroker)
}

func (out *outLink) mayReachCCBroker() bool {
	return !out.conn.servesClients() || out.conn.product().RoutesByCC
}

// A ccCheck translates the routing keys of one message to the network's addresses, to which policy
// applies. It runs in the core.
type ccCheck struct {
	core *core
	conn *Conn
	who  gate.Principal
	name string // the network-wide name of the message's address
}

// refusalOf returns the outcome rejected if policy forbids one of the routing keys, and otherwise
// nil. far is the outgoing half of the message's routed link, or nil.
func (k ccCheck) refusalOf(keys []string, far *outLink) amqp.Raw {
	for _, node := range k.nodes(far) {
		linked := k.autoLinkedAt(node.broker)
		for _, key := range keys {
			to := brokerNode{node.broker, external.AddressOfCC(node.address, key)}
			if !k.who.MayUseBrokerAddress(to.address) && !slices.ContainsFunc(linked[external.NormalAddress(to.address)], k.who.MaySendTo) && !k.mayRoute(node, to) {
				return rejectCC(key)
			}
		}
	}
	return nil
}

// A brokerNode is a queue or exchange as its broker names it.
type brokerNode struct {
	broker  *Conn // nil if this router is not connected to the broker
	address string
}

// nodes returns the nodes at which a broker may obey the message's x-cc. If this router has no
// translation, the message's own address stands for the node.
func (k ccCheck) nodes(far *outLink) (nodes []brokerNode) {
	if far != nil && far.external {
		return []brokerNode{{far.conn, far.target}}
	}
	linked := false
	for _, q := range k.core.external.byName[k.name] {
		if !q.forSenders() {
			continue
		}
		linked = true
		if len(q.shards) == 0 {
			nodes = append(nodes, brokerNode{nil, q.address()})
		}
		for _, s := range q.shards {
			if s.conn.product().RoutesByCC || k.core.opts.Mode == Edge || q.entry.fwd.Load().mayReachCCBroker() {
				nodes = append(nodes, brokerNode{s.conn, q.address()})
			}
		}
	}
	if !linked || far != nil || k.core.catalog.Lookup(k.name) != nil { // a link route or embedded queue takes precedence
		return []brokerNode{{nil, k.name}}
	}
	return nodes
}

// autoLinkedAt returns the names of the out autolinks on a broker's connection, by the normal form
// of the broker's address.
func (k ccCheck) autoLinkedAt(broker *Conn) map[string][]string {
	names := map[string][]string{}
	for name, queues := range k.core.external.byName {
		for _, q := range queues {
			if q.forSenders() && slices.ContainsFunc(q.shards, func(s *ExternalShard) bool { return s.conn == broker }) {
				node := external.NormalAddress(q.address())
				names[node] = append(names[node], name)
			}
		}
	}
	return names
}

// mayRoute reports whether the sender could reach the node "to" through a link route that it is
// allowed to use. The address to check is derived with the prefix translation that leads its
// message to the node "from".
func (k ccCheck) mayRoute(from, to brokerNode) bool {
	name, ok := external.RoutedName(k.name, from.address, to.address)
	if !ok || to.broker == nil || k.core.routed.routing == nil || !k.who.MaySendTo(name) {
		return false
	}
	a := &amqp.Attach{Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(name)}}
	for tried := map[*Conn]bool{}; ; { // successive queries rotate through the link route's brokers
		route, _ := k.core.routed.queryRoute(k.conn, a, address.NameOf(name), SaidPlain)
		if route == nil || tried[route.Conn] {
			return false
		}
		if route.Conn == to.broker {
			return targetAddress(route.Attach) == to.address
		}
		tried[route.Conn] = true
	}
}
