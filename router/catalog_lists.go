package router

import (
	"cmp"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/router/internal/gate"
)

// Neighbouring routers exchange the brokers' lists of names on one link in each direction
// (QUEUE 2.4). A router attaches its sender only when it has something to send, so a network
// without brokers has no such links.

// capLists has three uses. As a capability of an open frame, it says that the router can exchange
// lists. As a property of the open, it says that the router has lists. As a desired capability of
// an attach, it marks the link that carries them.
const capLists amqp.Symbol = "qd.queue-lists"

// capSites, as a capability of an open frame, says that the router knows the selective exchange
// between a site and its interior router (QUEUE 2.15).
const capSites amqp.Symbol = "qd.sites"

// listCredit is the credit window of a link that carries lists. It is small, so that a long list
// does not delay the routing protocol on a slow network.
const listCredit = 8

// maxListMessage limits the size of a list message from a peer to which a policy applies, in bytes.
const maxListMessage = 1 << 20

// A listExchange synchronizes the brokers' lists of names with the router on one connection. The
// core owns it.
type listExchange struct {
	core     *core
	conn     *Conn
	peer     *directory.Peer
	out      *Link // this router's sender; nil until there is something to send
	up       bool  // the peer has answered the attach of out
	receives bool  // the peer has attached its sender
}

func (c *Conn) exchangesLists() bool { return c.remote.Load().lists }

// isListLink reports whether a is the attach of the link on which a peer router sends its lists.
func (c *Conn) isListLink(a *amqp.Attach) bool {
	return c.opts.Role.OfRouters() && a.Role == amqp.RoleSender && a.DesiredCapabilities.HasSymbol(capLists)
}

// listExchanges holds the listExchange of each connection. An exchange between interior routers
// starts when the connection opens, and an exchange with an edge router when the connection becomes
// its active uplink.
type listExchanges struct {
	core   *core
	byConn map[*Conn]*listExchange
	byPeer map[*directory.Peer]*listExchange
}

func (all *listExchanges) begin(c *Conn, relation directory.Relation) {
	if co := all.core; c.exchangesLists() && all.byConn[c] == nil && co.open.all[c.opts.ID] != nil {
		x := &listExchange{core: co, conn: c, peer: co.catalog.BeginExchange(catalogConn{c}, relation)}
		all.byConn[c], all.byPeer[x.peer] = x, x
	}
}

func (all *listExchanges) send() {
	for p := range all.core.catalog.AwakePeers() {
		all.byPeer[p].send()
	}
}

func (all *listExchanges) end(c *Conn) {
	if x := all.byConn[c]; x != nil {
		delete(all.byConn, c)
		delete(all.byPeer, x.peer)
		all.core.catalog.EndExchange(x.peer)
	}
}

// accept answers the attach of a peer's sender of lists.
func (all *listExchanges) accept(l *link, a *amqp.Attach) {
	co, x := all.core, all.byConn[l.conn]
	if x == nil || x.receives {
		co.answerAttach(l, a, nil, gate.ErrForbidden)
		return
	}
	x.receives = true
	l.carriesLists = true
	l.in.capacity = listCredit
	if l.in.rights != nil { // the policy's limit is for clients' messages
		l.in.sizeLimit = maxListMessage
	}
	// As a multicast address, the inbox accepts messages even when memory is scarce. They cannot
	// accumulate, because the reader waits until the core has handled each.
	inbox := newEntry(address.NewKey(address.Local, string(capLists)), Multicast)
	inbox.pinned = true
	inbox.subs = []*subscriber{{addr: inbox, handler: func(q *Request) { co.callCore(func(*core) { x.receive(q.Message) }) }}}
	co.storeForwarding(inbox)
	co.answerAttach(l, a, inbox, nil)
}

func (x *listExchange) receive(msg []byte) {
	if x.core.lists.byConn[x.conn] != x {
		return
	}
	m, err := amqp.DecodeMessage(msg)
	if err == nil {
		body, _ := m.Body.([]byte)
		err = x.core.catalog.Receive(x.peer, body)
	}
	if err != nil {
		x.fail("its lists of queues cannot be read: " + err.Error())
	}
}

// send sends the pending list updates to the peer, as far as there is credit. It first attaches the
// link, if necessary.
func (x *listExchange) send() {
	co := x.core
	if x.out == nil && x.peer.Speaks() && (co.edge == nil || co.edge.directory != nil) {
		x.out, _ = (&Core{co}).Attach(x.conn, CoreSession, &amqp.Attach{ // Attach fails only on a connection that is closing
			Name: "qdlists." + RandomName(), Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{},
			DesiredCapabilities: amqp.AppendSymbol(nil, capLists),
		}, x)
		if x.out != nil {
			x.out.carriesLists = true
		}
	}
	for x.up && x.peer.HasNext() && co.freeCredit(x.out.out) > 0 {
		co.sendOwn(x.out.out, (&amqp.Message{BodyKind: amqp.BodyValue, Body: x.peer.Next()}).Append(nil))
	}
}

// Attached implements LinkOwner.
func (x *listExchange) Attached(a *amqp.Attach) {
	if x.out.isRefusal(a) {
		return
	}
	lc := x.conn.lock()
	x.out.up = !x.out.closed
	x.out.out.onCredit = func(*core) { x.core.catalog.ScheduleReconcile() }
	lc.unlock()
	x.up = true
	x.core.catalog.ScheduleReconcile()
}

// Detached implements LinkOwner.
func (x *listExchange) Detached(closed bool, err *amqp.Error) {
	x.out.Detach(closed, nil)
	x.fail("it has detached the link for the lists of queues: " + cmp.Or(err, errLinkLost).Description)
}

// Lost implements LinkOwner.
func (x *listExchange) Lost(connection bool) {
	x.up = false
	if !connection {
		x.fail("it has ended the session for the lists of queues")
	}
}

// fail closes the connection, so that a new one starts the exchange again.
func (x *listExchange) fail(why string) {
	c := x.conn
	x.up = false
	x.core.lists.end(c)
	x.core.logf("ROUTER_CORE", Error, "[C%d] Closing the connection to router %s, because %s", c.opts.ID, c.ContainerID(), why)
	c.Close(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: "the exchange of the lists of queues has failed"})
	x.core.after(closeWait, c.wire.Cut)
}
