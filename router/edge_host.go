package router

import (
	"fmt"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
)

// This file has the services that an interior router provides to its edge routers (IR 6). In other respects an edge router is
// treated as a client: it has a link for each address that its own clients use.

// capDownlink marks the link on which an edge router receives messages that are addressed to the edge router itself (IR 6.2).
const capDownlink amqp.Symbol = "qd.router-edge-downlink"

// Addresses that edge routers attach to (IR 4.4).
const (
	edgeTracking = "_$qd.edge_addr_tracking"
	edgeLookup   = "_$qd.addr_lookup"
)

// lookupCredit is the credit window of the tracking link and of the lookup link (IR 6.2).
const lookupCredit = 32

// startEdgeServices registers the endpoints for address tracking and address lookup.
func (r *core) startHost() {
	r.addEndpoint(edgeTracking, &endpoint{
		admits: func(l *link) bool { return l.out != nil && l.conn.o.Role == RoleEdge },
		begun: func(r *core, l *link) {
			t := &l.conn.told
			t.out = l.out
			s := l.conn.lock()
			l.out.credited = func(r *core) { r.tell(t) }
			s.unlock()
			r.tell(t)
		},
		ended: func(r *core, l *link) {
			if t := &l.conn.told; t.out == l.out {
				t.out = nil
			}
		},
	}, nil)
	nothing := func(*core, *link) {}
	r.addEndpoint(edgeLookup, &endpoint{
		credit: lookupCredit,
		admits: func(l *link) bool { return l.in != nil && l.conn.o.Role == RoleEdge },
		begun:  nothing, ended: nothing,
	}, func(q *Request) {
		if !r.post(event{kind: eventCall, call: func(r *core) { r.lookUp(q) }}) {
			q.Settle(amqp.StateReleased)
		}
	})
}

// Address tracking: for each address to which an edge router's clients send, the interior router reports whether there is a
// destination beyond that edge router (IR 6.4).

// addressTracking is the part of an address entry that concerns edge routers. The core owns it.
type followed struct {
	by    map[*Conn]*following // the edge routers that send to the address
	on    map[*Conn]int        // the number of receivers of each edge router, usually one
	any   bool
	alone *Conn // the edge router that has all destinations of the address, if there is one
}

// A trackedAddress is the reachability of one address, as reported to one edge router.
type following struct {
	a       *entry
	senders int
	told    bool // at least one update has been sent
	said    bool // the value in the last update
	now     bool // the current value: there is a destination beyond the edge router
	listed  bool // in edgeTracker.pending
}

// needsUpdate reports whether an update must be sent. The first update is always sent, because one about an earlier link to the
// address may still be in flight.
func (f *following) due() bool { return !f.told || f.now != f.said }

// edgeTracker holds the updates that wait to be sent to one edge router. Several changes of an address become one update, so the
// edge router's number of links bounds the list.
type tracking struct {
	out *outLink // the tracking link; nil until it is attached
	due []*following

	records dueRecords // nil unless the edge router has asked for the queue directory
}

// startTracking starts to report the reachability of a, if in is a sender of an edge router.
func (r *core) follow(in *inLink, a *entry) {
	c := in.conn
	if c.o.Role != RoleEdge || r.edge != nil || a.key.Class() != address.Mobile || len(a.subs) > 0 || a.endpoint != nil { // EDGE 3.3
		return
	}
	f := a.followed.by[c]
	if f == nil {
		if a.followed.by == nil {
			a.followed.by = make(map[*Conn]*following)
			r.track(a)
		}
		f = &following{a: a}
		a.followed.by[c] = f
		r.say(c, f)
	}
	f.senders++
}

// stopTracking undoes startTracking when the link has ended.
func (r *core) unfollow(in *inLink, a *entry) {
	f := a.followed.by[in.conn]
	if f == nil {
		return
	}
	f.senders--
	if f.senders == 0 {
		f.told, f.now = true, f.said // cancel a pending update
		delete(a.followed.by, in.conn)
		if len(a.followed.by) == 0 {
			a.followed.by = nil
		}
	}
}

// countEdgeReceivers adds n to the number of receivers of a that the edge router at out has.
func (r *core) count(out *outLink, a *entry, n int) {
	if r.edge != nil {
		return // this router is the edge router
	}
	c := out.conn
	if a.followed.on == nil {
		a.followed.on = make(map[*Conn]int)
	}
	a.followed.on[c] += n
	if a.followed.on[c] == 0 {
		delete(a.followed.on, c)
	}
}

// updateTracking recomputes the reachability of a, and queues an update for each edge router that is affected.
func (r *core) track(a *entry) {
	t := &a.followed
	f := a.fwd.Load()
	alone := (*Conn)(nil)
	if len(t.on) == 1 && len(f.remotes)+f.bound == 0 && a.exchange == nil {
		for c, n := range t.on {
			if n == f.outs.len() {
				alone = c
			}
		}
	}
	any, was := len(f.subs) == 0 && (f.paths() > 0 || a.exchange != nil), t.alone // EDGE 3.3
	changed := any != t.any
	t.any, t.alone = any, alone
	if changed {
		for c, x := range t.by {
			r.say(c, x)
		}
	} else if was != alone {
		for _, c := range [...]*Conn{was, alone} {
			if x := t.by[c]; x != nil {
				r.say(c, x)
			}
		}
	}
}

// queueTrackingUpdate queues an update for the edge router at c if the address's reachability has changed for it.
func (r *core) say(c *Conn, f *following) {
	f.now = f.a.followed.any && f.a.followed.alone != c
	if f.due() && !f.listed {
		f.listed = true
		c.told.due = append(c.told.due, f)
		r.tell(&c.told)
	}
}

// sendTrackingUpdates sends the pending updates, as far as there is credit.
func (r *core) tell(t *tracking) {
	if t.out == nil || len(t.due)+len(t.records) == 0 {
		return
	}
	b := r.newBatch()
	free := r.tellRecords(t, r.free(t.out), b) // first, so that a queue is known before its waypoint
	n := 0
	for ; n < len(t.due) && free > 0; n++ {
		f := t.due[n]
		f.listed = false
		if f.due() {
			f.told, f.said = true, f.now
			b.speak(t.out, trackingMessage(f.a.key, f.now))
			free--
		}
	}
	t.due = t.due[n:]
	if len(t.due) == 0 {
		t.due = nil
	}
	b.run()
	b.done()
}

// duplicateEdgeDelay is the delay before each of the two checks for a duplicate edge router id. An edge router that fails over
// appears in two places until its former interior router notices the loss.
const twinsAfter = 30 * time.Second

// checkDuplicateEdge reports a failure if two edge routers have the same id, as happens when a site's configuration is copied.
// Replies to the clients of one may then go to the other. If again is set, the duplicate must be confirmed by a second check.
func (r *core) lookForTwins(a *entry, again bool) {
	(&Core{r}).After(twinsAfter, func() {
		f := a.fwd.Load()
		switch id := a.key.Text(); {
		case r.table[a.key] != a || f.outs.len()+len(f.remotes) < 2:
		case again:
			r.lookForTwins(a, false)
		default:
			r.NoteFailure(Failure{What: DuplicateRouter, Container: id,
				Reason: fmt.Sprintf("two edge routers have the id %s: replies for the clients of one may go to the other; give each a unique id", id)})
		}
	})
}

// Address lookup: an edge router asks whether a client's link is to be link-routed (IR 6.6).

// handleLookup answers a lookup request. Queue directory records arrive at the same address.
func (r *core) lookUp(q *Request) {
	x, ok := readLookup(q.Message)
	if !ok && r.receiveRecords(q) {
		return
	}
	if !ok { // EDGE 2.9
		q.Settle(rejectLookup)
		return
	}
	known, served := false, false
	c := r.open.all[q.Connection]
	hasDirectory := c != nil && c.told.records != nil
	if r.routing != nil && !(hasDirectory && r.queues.onlyTemplateRoute(x.sends, address.Plain(x.address))) {
		known, served = r.routing.Serves(x.sends, address.Plain(x.address), r.reachableRouter) // EDGE 2.10
	}
	r.Send(x.replyTo, x.answer(known, served))
	q.Settle(amqp.StateAccepted)
}

var rejectLookup = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondDecodeError, Description: "the message is not a valid address lookup request"}))

// isEdgeService reports whether an address belongs to a service that interior routers provide to edge routers.
func isEdgeService(text string) bool { return strings.HasPrefix(text, "_$qd.") }
