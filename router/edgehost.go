package router

import (
	"fmt"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
)

// This file is what an interior router does for the edge routers that are connected to it (IR 6). Most of
// it is what is done for any client: an edge router has a link for each address that it has clients of.

// capDownlink makes a receiver of an edge router the one for what is sent to itself (IR 6.2).
const capDownlink amqp.Symbol = "qd.router-edge-downlink"

// Addresses that edge routers attach to (IR 4.4).
const (
	edgeTracking = "_$qd.edge_addr_tracking"
	edgeLookup   = "_$qd.addr_lookup"
)

// lookupCredit is the credit on each of these links (IR 6.2).
const lookupCredit = 32

// startHost makes the endpoints that edge routers attach to.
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

// Tracking: an edge router is told of the addresses that its clients send to whether anybody else has a
// consumer of them (IR 6.4).

// followed is what an entry of the address table knows of edge routers. The core owns it.
type followed struct {
	by    map[*Conn]*following // edge routers with senders
	on    map[*Conn]int        // and with receivers, and how many: usually one
	any   bool                 // there is a destination
	alone *Conn                // of the edge router that has them all
}

// A following is what an edge router has been told of an address.
type following struct {
	a       *entry
	senders int
	told    bool // it has been told at all
	said    bool // there are destinations elsewhere
	now     bool // likewise, to be said
	listed  bool // in tracking.due
}

// due reports whether the edge router is to be told. It is told at the beginning in any case: what it was
// told of an earlier link may still be on its way.
func (f *following) due() bool { return !f.told || f.now != f.said }

// tracking is how an edge router is told. What has changed twice meanwhile is told once, so that what is
// due is bounded by the links that it has.
type tracking struct {
	out *outLink // nil before it is there
	due []*following

	records dueRecords // nil unless the edge router has asked for the queue directory
}

// follow begins to tell an edge router of an address that it has a sender to.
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

func (r *core) unfollow(in *inLink, a *entry) {
	f := a.followed.by[in.conn]
	if f == nil {
		return
	}
	if f.senders--; f.senders == 0 {
		f.told, f.now = true, f.said // nothing is due any more
		delete(a.followed.by, in.conn)
		if len(a.followed.by) == 0 {
			a.followed.by = nil
		}
	}
}

// count notes that an edge router has n receivers more of an address.
func (r *core) count(out *outLink, a *entry, n int) {
	if r.edge != nil {
		return // and so are we
	}
	c := out.conn
	if a.followed.on == nil {
		a.followed.on = make(map[*Conn]int)
	}
	if a.followed.on[c] += n; a.followed.on[c] == 0 {
		delete(a.followed.on, c)
	}
}

// track tells the edge routers that follow an address what has changed for them.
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

// say has an edge router told how an address stands for it, if that has changed.
func (r *core) say(c *Conn, f *following) {
	f.now = f.a.followed.any && f.a.followed.alone != c
	if f.due() && !f.listed {
		f.listed = true
		c.told.due = append(c.told.due, f)
		r.tell(&c.told)
	}
}

// tell says what is due, as far as there is credit for it.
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
	if t.due = t.due[n:]; len(t.due) == 0 {
		t.due = nil
	}
	b.run()
	b.done()
}

// twinsAfter is when an edge router is looked for in two places, and then once more: one of them may have lost it and not
// know yet.
const twinsAfter = 30 * time.Second

// lookForTwins tells of two edge routers with one id, as copied sites have: the answers to clients of the one may go to
// the other. again says that there is to be a second look.
func (r *core) lookForTwins(a *entry, again bool) {
	(&Core{r}).After(twinsAfter, func() {
		f := a.fwd.Load()
		switch id := a.key.Text(); {
		case r.table[a.key] != a || f.outs.len()+len(f.remotes) < 2:
		case again:
			r.lookForTwins(a, false)
		default:
			r.NoteFailure(Failure{What: DuplicateRouter, Container: id,
				Reason: fmt.Sprintf("two edge routers have the id %s: what is for clients of the one may go to the other", id)})
		}
	})
}

// Lookup: an edge router asks whether a link that a client attaches is to be routed (IR 6.6).

// lookUp answers such a question.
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

var rejectLookup = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondDecodeError, Description: "this is no question about an address"}))

// isEdgeService reports whether an address is of what interior routers do for edge routers alone.
func isEdgeService(text string) bool { return strings.HasPrefix(text, "_$qd.") }

// The messages between an edge router and an interior one (IR 6.4, 6.6, 6.7).

// trackingMessage says whether there are destinations of an address beyond the edge router.
func trackingMessage(key address.Key, reachable bool) []byte {
	m := amqp.Message{Header: &amqp.Header{}, BodyKind: amqp.BodyValue, Body: amqp.List{string(key), reachable}}
	return m.Append(nil)
}

func readTracking(msg []byte) (key address.Key, reachable, ok bool) {
	m, err := amqp.DecodeMessage(msg)
	if err != nil {
		return "", false, false
	}
	l, _ := m.Body.(amqp.List)
	if len(l) < 2 {
		return "", false, false
	}
	name, isText := l[0].(string)
	reachable, isBool := l[1].(bool)
	return address.Key(name), reachable, isText && isBool
}

// Of questions and answers about addresses (RT L21).
const (
	lookupVersion  = 1
	lookupOpcode   = 1
	lookupOK       = 0
	lookupNotFound = 3
)

// A lookup is the question whether a link to an address is to be routed.
type lookup struct {
	replyTo string
	id      any
	address string
	sends   bool // the client is a sender
}

func (x *lookup) append() []byte {
	m := amqp.Message{
		Properties:            &amqp.Properties{ReplyTo: amqp.Some(x.replyTo), CorrelationID: x.id},
		ApplicationProperties: amqp.Map{{Key: "version", Value: uint32(lookupVersion)}, {Key: "opcode", Value: uint32(lookupOpcode)}},
		BodyKind:              amqp.BodyValue, Body: amqp.List{x.address, x.sends},
	}
	return m.Append(nil)
}

// readLookup reads a question. ok is false for anything that is none (EDGE 2.9).
func readLookup(msg []byte) (x lookup, ok bool) {
	m, err := amqp.DecodeMessage(msg)
	if err != nil || m.Properties == nil || m.Properties.ReplyTo.V == "" || m.Properties.CorrelationID == nil {
		return x, false
	}
	body, _ := m.Body.(amqp.List)
	if len(body) < 2 || number(m, "version") != lookupVersion || number(m, "opcode") != lookupOpcode {
		return x, false
	}
	x.replyTo, x.id = m.Properties.ReplyTo.V, m.Properties.CorrelationID
	x.address, ok = body[0].(string)
	sends, isBool := body[1].(bool)
	x.sends = sends
	return x, ok && isBool
}

// number reads an application property of any integer width, -1 for none (EDGE 2.8).
func number(m *amqp.Message, name string) int64 {
	v, _ := m.ApplicationProperties.Get(name)
	if n, ok := amqp.Int(v); ok {
		return n
	}
	return -1
}

// answer says whether the address is a link route's, and whether that leads somewhere now.
func (x *lookup) answer(known, served bool) []byte {
	status := uint32(lookupOK)
	if !known {
		status = lookupNotFound
	}
	m := amqp.Message{
		Properties: &amqp.Properties{To: amqp.Some(x.replyTo), CorrelationID: x.id},
		ApplicationProperties: amqp.Map{{Key: "version", Value: uint32(lookupVersion)}, {Key: "opcode", Value: uint32(lookupOpcode)},
			{Key: "status", Value: status}},
		BodyKind: amqp.BodyValue, Body: amqp.List{known, served},
	}
	return m.Append(nil)
}

// readAnswer reads that; what is no answer is one of no link route.
func readAnswer(m *amqp.Message) (known, served bool) {
	body, _ := m.Body.(amqp.List)
	if len(body) < 2 || number(m, "status") != lookupOK {
		return false, false
	}
	known, _ = body[0].(bool)
	served, _ = body[1].(bool)
	return known, known && served
}
