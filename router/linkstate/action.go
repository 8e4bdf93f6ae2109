package linkstate

// A LinkID identifies an outgoing control link, that is, a connection to another router. The owner
// chooses the numbers and never reuses one. 0 means no link.
type LinkID uint64

// An Event is an input of the engine: Tick, LinkUp, LinkDown, Received, LocalAdded, LocalRemoved or
// AvoidTransit.
type Event interface{ event() }

// Tick runs the engine's timers. The owner passes it at the time that Engine.Due returns.
type Tick struct{}

// LinkUp says that the outgoing control link of a connection is up. Cost is the effective cost
// of the connection (IR 1.4).
type LinkUp struct {
	Link LinkID
	Cost int64
}

// LinkDown says that an outgoing control link was detached or its connection lost (IR 1.11).
type LinkDown struct{ Link LinkID }

// Received is an incoming control message. Link is the connection on which it arrived. Only a HELLO
// is certain to come from the router at the other end of that connection.
type Received struct {
	Link    LinkID
	Message Message
	Trace   int // number of routers in the trace, including the sender; used only for an RA
}

// LocalAdded says that an address has gained its first local destination (IR 2.12), or that its
// treatment has changed. Key is the address key, such as M0q1 (IR 2.17). Keys of classes that are
// not synchronised are ignored.
type LocalAdded struct {
	Key       string
	Treatment Treatment
}

// AnnounceNow says that the pending address changes must not wait for others to be batched with them.
type AnnounceNow struct{}

// LocalRemoved says that an address lost its last local destination.
type LocalRemoved struct{ Key string }

// AvoidTransit says that this router is about to stop, so other routers should prefer any path that
// does not cross it.
type AvoidTransit struct{}

func (AvoidTransit) event() {}
func (Tick) event()         {}
func (LinkUp) event()       {}
func (LinkDown) event()     {}
func (Received) event()     {}
func (LocalAdded) event()   {}
func (AnnounceNow) event()  {}
func (LocalRemoved) event() {}

// An Action is something the owner must do: Send, Relay, RouterAdded, RouterRemoved, RoutesChanged,
// RemoteAdded, RemoteRemoved, RemotesFlushed, Duplicate or Log.
type Action interface{ action() }

// A Scope selects the recipients of a message (IR 2.2, 2.14).
type Scope uint8

// The scopes.
const (
	ToNeighbours   Scope = iota // flood over every outgoing control link or Link alone, one hop: HELLO
	ToAll                       // flood to all routers: RA
	ToAllMobile                 // multicast to all routers: differential MAU
	ToRouter                    // one router, over next hops: LSR, LSU
	ToRouterMobile              // one router, over next hops: MAR, absolute MAU
)

// Send asks for a control message to be sent to other routers. Its ingress and trace annotations
// must name this router (IR 2.14).
//
// The radius must not limit control messages strictly (IR 5.6): a router with an outdated topology
// may underestimate the radius, and would drop the messages that correct it. So a control message
// is never dropped at its destination, and one that is in transit to a single router may have
// crossed 2 * radius + 4 links.
type Send struct {
	Scope   Scope
	Router  string // the addressee when the scope is one router
	Link    LinkID // the one link when the scope is neighbours; 0 = all
	Message Message
}

// Relay asks for the RA just received to be flooded over the connections to all reachable routers,
// except those in its trace. The owner must relay no other RA, or every simple path through the
// network would carry a copy. It must not apply the radius limit, because the RA may be about to
// correct the radius.
type Relay struct{}

// Address returns the message's to property, as 1.19 spells it (IR 2.2).
func (s Send) Address() string {
	switch s.Scope {
	case ToNeighbours:
		return "amqp:/_local/qdhello"
	case ToAll:
		return "amqp:/_topo/" + defaultArea + "/all/qdrouter"
	case ToAllMobile:
		return "_topo/" + defaultArea + "/all/qdrouter.ma"
	case ToRouter:
		return "amqp:/_topo/" + defaultArea + "/" + s.Router + "/qdrouter"
	default:
		return "amqp:/_topo/" + defaultArea + "/" + s.Router + "/qdrouter.ma"
	}
}

// RouterAdded says that another router has become known, without a route so far. It gets a router
// address (class R), and becomes a destination of the topological addresses (class T) (IR 2.9).
type RouterAdded struct {
	ID    string
	Index int // the router's number in a Set; see Node.Index
}

// RouterRemoved undoes RouterAdded. No route leads to or through the router any more, and no
// address is mapped to it.
type RouterRemoved struct {
	ID    string
	Index int
}

// RoutesChanged lists the routes that have changed, and gives the radius of the topology: the hops
// to the most distant router, or 0 if there is none (IR 3.2).
type RoutesChanged struct {
	Routes []Node
	Radius int
}

// A Node is another router as forwarding sees it.
type Node struct {
	ID    string
	Index int // the lowest number from 1 that was free when it became known; this router is 0

	// Out is the connection towards the router: that of NextHop, or the direct one. 0 means that
	// the router is unreachable and is not a destination of any address.
	Out     LinkID
	Link    LinkID // the direct connection; 0 unless it is a neighbour
	NextHop string // the id of the next router on the path; "" if reached directly or unreachable
	Cost    int64  // the sum of the link costs on the path
	Hops    int    // links on the path; 0 until the path has been computed
	// Origins are the valid origins of the router ID: the indexes of the routers whose messages to
	// it pass through the local router, including the local index 0 (IR 3.3).
	Origins Set
	// Inbound is the index of the neighbour from which the multicasts of the router ID should
	// arrive: the local router's predecessor in that router's shortest-path tree, or -1. Routers of
	// 1.19 send duplicates over other links (IR 3.4).
	Inbound int
}

// Reachable reports whether there is a route to the router.
func (n *Node) Reachable() bool { return n.Out != 0 }

// RemoteAdded says that a router has a consumer of an address. Hint is the address's treatment
// at that router (IR 2.13). The action is repeated if the hint changes.
type RemoteAdded struct {
	Router string
	Key    string
	Hint   Treatment
}

// RemoteRemoved says that a router no longer has a consumer of an address.
type RemoteRemoved struct {
	Router string
	Key    string
}

// RemotesFlushed says that a router has restarted or been removed, so all addresses that were added
// for it are withdrawn.
type RemotesFlushed struct{ Router string }

// Duplicate reports, once for each id, that two routers have the same id, which leaves neither
// working. One and Other are the connections on which they were heard; 0 is this router itself.
type Duplicate struct {
	ID         string
	One, Other LinkID
}

// Log is a line for a log module.
type Log struct {
	Module Module
	Level  Level
	Text   string
}

func (Send) action()           {}
func (Relay) action()          {}
func (RouterAdded) action()    {}
func (RouterRemoved) action()  {}
func (RoutesChanged) action()  {}
func (Duplicate) action()      {}
func (RemoteAdded) action()    {}
func (RemoteRemoved) action()  {}
func (RemotesFlushed) action() {}
func (Log) action()            {}

// A Module is a log module.
type Module string

// The log modules of the router protocol.
const (
	moduleRouter Module = "ROUTER"
	moduleHello  Module = "ROUTER_HELLO"
	moduleLS     Module = "ROUTER_LS"
	moduleMA     Module = "ROUTER_MA"
)

// A Level is the severity of a log line.
type Level int8

// The levels, least severe first.
const (
	Trace Level = iota
	Debug
	Info
	Notice
	Warning
	Error
	Critical
)
