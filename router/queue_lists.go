package router

import (
	"cmp"
	"iter"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/router/internal/gate"
)

// Neighbouring routers exchange the brokers' lists of names on one link in each direction (QUEUE 2.4). A router attaches its sender when it
// first has something to say, so a network without brokers has no such links.

// capLists is offered in the open of a router that exchanges lists, and desired by its link. As a property of the open, it says that the
// router has lists.
const capLists amqp.Symbol = "qd.queue-lists"

// listCredit is the credit window of such a link. It is small, so that a long list does not delay the routing protocol on a slow network.
const listCredit = 8

// maxListMessage bounds a message on the link from a peer under a policy, in bytes.
const maxListMessage = 1 << 20

// A listExchange is the exchange of lists on one connection. The core owns it.
type listExchange struct {
	d        *queueDirectory
	conn     *Conn
	peer     *directory.Peer
	out      *Link // nil until this router has something to say
	up       bool  // the peer has attached out
	receives bool  // the peer has attached its sender
}

func (c *Conn) exchangesLists() bool { return c.remote.Load().lists }

// isListLink reports whether a peer's attach is that of its sender of lists.
func (c *Conn) isListLink(a *amqp.Attach) bool {
	return c.o.Role.OfRouters() && a.Role == amqp.RoleSender && a.DesiredCapabilities.HasSymbol(capLists)
}

// neighbourOpened starts the exchange with another interior router. That with an edge router starts when its connection becomes active.
func (d *queueDirectory) neighbourOpened(c *Conn) {
	d.checkOlderNeighbours()
	if c.o.Role == RoleInterRouter && d.r.linkState != nil {
		d.beginExchange(c, directory.Interior)
	}
}

// hasOlderNeighbour reports whether a router that exchanges no lists is connected.
func (d *queueDirectory) hasOlderNeighbour() bool {
	for c := range d.r.open.routers {
		if !c.exchangesLists() {
			return true
		}
	}
	return false
}

func (d *queueDirectory) beginExchange(c *Conn, relation directory.Relation) {
	if c.exchangesLists() && d.exchanges[c] == nil && d.r.open.all[c.o.ID] != nil {
		d.exchanges[c] = &listExchange{d: d, conn: c, peer: d.names.AddPeer(c.ContainerID(), relation, c.sponsor())}
		if c.principal().Trust.IsConfined() {
			d.exchanges[c].peer.MayList = c.principal().MayList
		}
		d.scheduleReconcile()
	}
}

func (d *queueDirectory) endExchange(c *Conn) {
	if x := d.exchanges[c]; x != nil {
		delete(d.exchanges, c)
		x.peer.Close()
		d.scheduleReconcile()
	}
}

// acceptListLink answers the attach of a peer's sender of lists.
func (d *queueDirectory) acceptListLink(l *link, a *amqp.Attach) {
	r, x := d.r, d.exchanges[l.conn]
	if x == nil || x.receives {
		r.answerAttach(l, a, nil, gate.ErrForbidden)
		return
	}
	x.receives, l.carriesLists, l.in.capacity = true, true, listCredit
	if l.in.rights != nil { // the policy's limit is for clients' messages
		l.in.sizeLimit = maxListMessage
	}
	// As a multicast address, the inbox takes messages even when memory is short. The reader waits for the core, which bounds them.
	inbox := &addressEntry{key: address.NewKey(address.Local, string(capLists)), dist: Multicast, priority: -1, pinned: true}
	inbox.subs = []*subscriber{{addr: inbox, handler: func(q *Request) { r.callCore(func(*core) { x.receive(q.Message) }) }}}
	r.storeForwarding(inbox)
	r.answerAttach(l, a, inbox, nil)
}

func (x *listExchange) receive(msg []byte) {
	if x.d.exchanges[x.conn] != x {
		return
	}
	m, err := amqp.DecodeMessage(msg)
	if err == nil {
		body, _ := m.Body.([]byte)
		x.d.change(func() { err = x.peer.Receive(body) })
	}
	if err != nil {
		x.fail("its lists of queues cannot be read: " + err.Error())
	}
}

// send sends what the peer must be told, as far as there is credit. It first attaches the link, if necessary.
func (x *listExchange) send() {
	r := x.d.r
	if x.out == nil && x.peer.Speaks() && (r.edge == nil || r.edge.directory != nil) {
		x.out, _ = (&Core{r}).Attach(x.conn, CoreSession, &amqp.Attach{ // it fails only on a connection that is closing
			Name: "qdlists." + RandomName(), Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{},
			DesiredCapabilities: amqp.AppendSymbol(nil, capLists),
		}, x)
		if x.out != nil {
			x.out.carriesLists = true
		}
	}
	for x.up && x.peer.HasNext() && r.freeCredit(x.out.out) > 0 {
		r.sendOwn(x.out.out, (&amqp.Message{BodyKind: amqp.BodyValue, Body: x.peer.Next()}).Append(nil))
	}
}

// Attached implements LinkOwner.
func (x *listExchange) Attached(a *amqp.Attach) {
	if x.out.isRefusal(a) {
		return
	}
	s := x.conn.lock()
	x.out.up = !x.out.closed
	x.out.out.onCredit = func(*core) { x.d.scheduleReconcile() }
	s.unlock()
	x.up = true
	x.d.scheduleReconcile()
}

// Detached implements LinkOwner.
func (x *listExchange) Detached(closed bool, err *amqp.Error) {
	x.out.Detach(closed, nil)
	x.fail("it has detached the link for the lists of queues: " + cmp.Or(err, errLinkLost).Description)
}

// Lost implements LinkOwner.
func (x *listExchange) Lost(connection bool) {
	if x.up = false; !connection {
		x.fail("it has ended the session for the lists of queues")
	}
}

// fail closes the connection, so that a new one starts the exchange again.
func (x *listExchange) fail(why string) {
	c := x.conn
	x.up = false
	x.d.endExchange(c)
	x.d.r.logf("ROUTER_CORE", Error, "[C%d] Closing the connection to router %s, because %s", c.o.ID, c.ContainerID(), why)
	c.Close(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: "the exchange of the lists of queues has failed"})
	x.d.r.after(closeWait, c.wire.Cut)
}

// HasNeighbours reports whether another router is connected.
func (r *Router) HasNeighbours() (has bool) {
	r.callCore(func(r *core) { has = len(r.open.routers) > 0 })
	return has
}

// ConfirmNames returns a channel that gets a value once all reachable routers can use the present names of one of this router's brokers. It
// gets none if that takes longer than limit. The channel is nil if no other router is connected.
func (r *Router) ConfirmNames(broker string, limit time.Duration) <-chan directory.Confirmation {
	var done chan directory.Confirmation
	r.callCore(func(r *core) {
		d := &r.queues
		if b := d.hosted[broker]; b != nil && b.states && len(r.open.routers) > 0 {
			done = make(chan directory.Confirmation, 1)
			wave := d.newWave(limit, func(c directory.Confirmation) { done <- c })
			d.startWave(wave, b.ID)
		}
	})
	return done
}

// newWave returns the id for a wave. done gets its result unless it takes longer than limit, and must not change the catalog.
func (d *queueDirectory) newWave(limit time.Duration, done func(directory.Confirmation)) string {
	wave := RandomName()
	d.confirmations[wave] = done
	d.r.after(limit, func() { delete(d.confirmations, wave) })
	return wave
}

// Merges returns the claims that can end now, each with the name of its broker.
func (d *queueDirectory) Merges() iter.Seq2[string, directory.Merge] {
	return func(yield func(string, directory.Merge) bool) {
		for name, b := range d.hosted {
			if !b.states {
				continue
			}
			for m := range d.names.Merges(b.ID) {
				if !yield(name, m) {
					return
				}
			}
		}
	}
}

// IsDue reports whether a merge is still among Merges.
func (d *queueDirectory) IsDue(m directory.Merge) bool { return d.names.IsDue(m) }

// ConfirmMerge calls done once all routers can reach a merge's winner, unless that takes longer than limit.
func (d *queueDirectory) ConfirmMerge(m directory.Merge, limit time.Duration, done func()) {
	wave := d.newWave(limit, func(directory.Confirmation) { done() })
	d.names.ConfirmMerge(wave, m)
	d.scheduleReconcile()
}

// Yield ends the claim of a merge whose subscriptions have been copied.
func (d *queueDirectory) Yield(m directory.Merge) {
	d.change(func() { d.names.Yield(m) })
	d.changed[m.Name] = struct{}{} // so that the next merge starts, whatever the directory has done
}

// startWave starts a wave. An edge router first waits until its interior router has its records, from which that may write the list.
func (d *queueDirectory) startWave(wave string, list directory.ID) {
	if e := d.r.edge; e != nil && e.directory != nil && e.directory.sending {
		e.directory.whenSent = append(e.directory.whenSent, func() { d.startWave(wave, list) })
		return
	}
	d.names.Confirm(wave, list)
	d.scheduleReconcile()
}

func (d *queueDirectory) confirmed(c directory.Confirmation) {
	if done := d.confirmations[c.Wave]; done != nil {
		delete(d.confirmations, c.Wave)
		done(c)
	}
}
