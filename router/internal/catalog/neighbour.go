package catalog

import (
	"iter"
	"time"

	"qdrouter/internal/directory"
	"qdrouter/router/internal/gate"
)

// A Conn is a connection to another router or to a local broker. Values for one connection are
// equal.
type Conn interface {
	// Principal returns the peer, whose container id is its router id.
	Principal() gate.Principal
	ExchangesLists() bool
	// NoteFailure records an incident about the peer and a name, which may be "".
	NoteFailure(what, reason, name string)
}

func sponsorOf(conn Conn) string { return conn.Principal().Trust.Sponsor() }

// A Node is another interior router. Values for one router are equal until [Catalog.NodeLost].
type Node interface {
	ID() string
	// Route returns the next hop, or nil if the router is unreachable.
	Route() (via Conn, cost int32)
}

func isReachable(n Node) bool {
	via, _ := n.Route()
	return via != nil
}

// NeighbourOpened adds a connection to another router.
func (c *Catalog) NeighbourOpened(conn Conn) {
	addToSet(c.neighbours, conn.Principal().Container, conn)
	if !conn.ExchangesLists() {
		c.dispatchNeighbours++
	}
	if isDispatchInterior(conn) {
		c.dispatchInteriors++
		c.checkDispatchInterior()
	}
	c.checkDispatchNeighbours()
}

// NeighbourClosed removes a connection to another router. It is called once for each
// NeighbourOpened.
func (c *Catalog) NeighbourClosed(conn Conn) {
	removeFromSet(c.neighbours, conn.Principal().Container, conn)
	if !conn.ExchangesLists() {
		c.dispatchNeighbours--
	}
	if isDispatchInterior(conn) {
		c.dispatchInteriorLeft()
	}
}

// EdgeClosed ends the feed of an edge router whose connection to this router has ended, and removes
// the records that the edge router has sent on that connection.
func (c *Catalog) EdgeClosed(conn Conn) {
	c.closeFeed(conn)
	c.edgeLost(conn)
}

// isOwnEdge reports whether the peer is an edge router that has connected to this router.
func (c *Catalog) isOwnEdge(conn Conn) bool {
	return !c.home.Edge && conn.Principal().Role == gate.Edge
}

// HasLists reports whether this router knows any broker's list of queue and topic names, to send to
// its neighbours. Any goroutine may call it.
func (c *Catalog) HasLists() bool { return c.hasLists.Load() }

// BeginExchange starts the exchange of the brokers' lists with a neighbour (QUEUE 2.4). After each
// change, the router must send the pending messages of the returned peer.
func (c *Catalog) BeginExchange(conn Conn, relation directory.Relation) *directory.Peer {
	who := conn.Principal()
	p := c.names.AddPeer(who.Container, relation, who.Trust.Sponsor())
	if who.Trust.IsConfined() {
		p.MayList = who.MayList
	}
	if view, isLimited := who.View(); isLimited && relation == directory.Edge {
		p.SetView(view)
	}
	c.ScheduleReconcile()
	return p
}

// AwakePeers yields the peers for which there may be something to send.
func (c *Catalog) AwakePeers() iter.Seq[*directory.Peer] { return c.names.Awake() }

// Receive applies a neighbour's message about the brokers' lists of names to the directory. After
// an error the connection must be closed.
func (c *Catalog) Receive(from *directory.Peer, body []byte) (err error) {
	c.change(func() { err = from.Receive(body) })
	return err
}

// EndExchange ends the exchange of lists that [Catalog.BeginExchange] has started.
func (c *Catalog) EndExchange(p *directory.Peer) {
	p.Close()
	c.ScheduleReconcile()
}

// ConfirmNames returns a function that asks all reachable routers to confirm that they can use the
// names of a local broker. done is called once they have, unless that takes longer than limit. The
// result is nil if no confirmation is needed.
func (c *Catalog) ConfirmNames(broker string, limit time.Duration, done func(directory.Confirmation)) (start func()) {
	b := c.hosted[broker]
	if b == nil || !b.states || len(c.neighbours) == 0 {
		return nil
	}
	wave, list := c.newWave(limit, done), b.ID
	return func() {
		c.names.Confirm(wave, list)
		c.ScheduleReconcile()
	}
}

// ConfirmMerge calls done once all routers can reach the broker to which m is to copy a topic's
// subscriptions, unless that takes longer than limit.
func (c *Catalog) ConfirmMerge(m directory.Merge, limit time.Duration, done func()) {
	wave := c.newWave(limit, func(directory.Confirmation) { done() })
	c.names.ConfirmMerge(wave, m)
	c.ScheduleReconcile()
}

// newWave returns the id for a "wave", a round of confirmations from all reachable routers. done
// gets the result unless it takes longer than limit, and must not change the catalog.
func (c *Catalog) newWave(limit time.Duration, done func(directory.Confirmation)) string {
	wave := c.host.NewName()
	c.confirmations[wave] = done
	c.host.After(limit, func() { delete(c.confirmations, wave) })
	return wave
}

func (c *Catalog) confirmed(result directory.Confirmation) {
	if done := c.confirmations[result.Wave]; done != nil {
		delete(c.confirmations, result.Wave)
		done(result)
	}
}
