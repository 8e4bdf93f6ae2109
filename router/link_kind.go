package router

// A link's kind decides where its messages go and where its credit comes from. The kinds are not
// separate types, because a link can change its kind while it is attached: a plain link becomes a
// queue client when a queue is created at its address, for example.
//
//	Kind          Purpose                                         Predicates that hold
//	plain         a client's link that uses the address table     none
//	inter-router  all addresses' traffic with an interior router  isInterRouter
//	owned         an autolink, an edge proxy or an internal link  hasOwner
//	routed        one half of a link route                        isRouted, hasOwner
//	queue client  a client's link to a queue, or a relayed link   hasBinding, usesQueue
//	broker link   continues a queue client towards one broker     leadsToBroker, usesQueue, hasOwner
//	broker call   the router's own requests to a broker           hasOwner, usesQueue
//
// A queue client lacks usesQueue while its attach is held, and while it is bound to the address
// table, as at the queue's waypoint. A broker call has usesQueue only if it sends messages. An
// anonymous sender stays plain even if it sends to queues, because its bindings are in
// Conn.anonymous. At an edge router, a client's link has an owner while its address is looked up.
// Every kind but inter-router can be on an edge connection.

// isInterRouter reports whether the link is a control, data or stream link between interior
// routers.
func (l *link) isInterRouter() bool { return l.neighbour != nil }

// hasOwner reports whether a LinkOwner inside the router handles the link's attach and detach.
func (l *link) hasOwner() bool { return l.own != nil }

// isRouted reports whether the link is paired with a link on another connection, to which it relays
// transfers, dispositions and credit unchanged.
func (l *link) isRouted() bool { return l.pair != nil }

// hasBinding reports whether a queueBinding manages the link on behalf of a queue's client. Only
// the core may call it.
func (l *link) hasBinding() bool { return l.binding != nil }

// usesQueue reports whether the link is on a path between a client and a queue, so that its
// messages and credit bypass the address table. The link's connection must be locked.
func (l *link) usesQueue() bool { return l.queueEnd != nil }

// leadsToBroker reports whether this router has attached the link towards a queue's broker, on
// behalf of one client's link.
func (l *link) leadsToBroker() bool { return l.brokerLink != nil }

// isOnEdgeConn reports whether the link's connection joins an edge router and its interior router.
func (in *inLink) isOnEdgeConn() bool { return in.edgeConn != nil }

// A linkType is a link's type in the inter-router protocol and in management. Every link is a
// linkEndpoint, except inter-router links and edge downlinks.
type linkType uint8

const (
	linkEndpoint linkType = iota
	linkControl
	linkData
	linkStream
	linkDownlink // to an edge router, for messages addressed to that router (IR 6.2)
)

// String is the link's type as management shows it (RT 6.1).
func (t linkType) String() string {
	switch t {
	case linkEndpoint:
		return "endpoint"
	case linkControl:
		return "router-control"
	case linkDownlink:
		return "edge-downlink"
	}
	return "inter-router"
}
