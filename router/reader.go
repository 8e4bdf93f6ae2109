package router

import (
	"bytes"
	"errors"

	"qdrouter/address"
	"qdrouter/amqp"
)

// reader is what only the goroutine that reads a connection may touch, and what it does.
//
// Messages that come together leave together: to lock and write a destination for each of them would cost more than
// all the rest. So Input has the engine go through all that was read, and Transfer only gathers its messages. Then
// routeRead books them and chooses who gets them, and carryOut visits each destination once. What may not be
// overtaken, on routed links, has Follow do that earlier.
type reader struct {
	*Conn
	b      *batch
	failed *amqp.Error
	closed bool // the peer's close came, or ours went
	ended  bool
	parts  int    // octets of messages that have come in part
	more   bool   // the last transfer has more to follow
	round  uint32 // counts the calls of routeRead that had messages

	slot         readSlot
	borrowed     *[readBufferSize]byte // between BorrowBuffer and ReturnBuffer
	coalesce     bool                  // the shard was busy at BorrowBuffer
	joining      inPlace
	sparePartial *partial

	tracing    *Tracing    // while the connection is read; nil = no message has a span
	disallowed *Disallowed // policy has ended the connection
	leave      func()      // tells policy that the connection does not count any more
}

// Begin readies the connection for a burst of Input calls; End follows when the socket has no
// more for now. Between them the reader holds buffers that an idle connection gives back.
func (c *Conn) Begin() {
	if c.in.b == nil {
		c.in.b = c.r.newBatch()
	} else {
		c.in.b.at(c.r.now())
	}
	c.lastRead.Store(c.in.b.now)
	c.in.tracing = c.r.tracing.Load()
	if want := c.trace.Load(); want != (c.out.eng.Trace != nil) {
		s := c.lock()
		s.eng.Trace = nil
		if want {
			s.eng.Trace = c.traceFrame
		}
		s.unlock()
	}
}

// End gives back what Begin took.
func (c *Conn) End() {
	if c.in.b != nil {
		c.in.b.done()
		c.in.b = nil
	}
}

// Unfinished reports, to who reads the connection, whether the message that came last has not come whole.
func (c *Conn) Unfinished() bool { return c.in.more }

// ErrClosed is what Input returns after the peer's close, when all is over in good order.
var ErrClosed = errors.New("connection closed")

// emptyFrame is how long a frame is that only keeps the connection, in octets.
const emptyFrame = 8

// Input takes in the whole frames at the start of buf and returns how many octets they had. It
// keeps nothing of buf. After an error the caller reads no more; what is to be told to the peer
// is on its way and the socket is cut after it.
func (c *Conn) Input(buf []byte) (n int, err error) {
	c.in.b.writes = c.in.writePolicy()
	n, err = c.out.eng.Input(buf)
	c.in.leaveReadBuffer()
	if n > emptyFrame {
		c.lastNews.Store(c.in.b.now)
	}
	c.in.noteRest(len(buf)-n, n > 0)
	c.in.routeRead()
	c.in.carryOut()
	c.in.releaseGathered()
	if len(c.in.b.links) > 0 {
		c.in.renewWindows()
	}
	c.in.b.writes = writeAtOnce
	c.in.b.arena = c.in.b.arena[:0] // what was read and rewritten is out, or copied
	if err != nil {
		e, ok := err.(*amqp.Error)
		if !ok {
			e = &amqp.Error{Condition: amqp.ErrCondInternalError, Description: err.Error()}
		}
		if c.out.eng.Beyond {
			c.in.denySession(e)
		}
		c.in.fail(e)
		return n, e
	}
	if c.in.closed {
		return n, ErrClosed
	}
	return n, nil
}

// carryOut does what this read owes to others. The core decides first, so that its answers leave in the same
// writes; some of it the core is to know only when others have been told something (postOut).
func (c *reader) carryOut() {
	for {
		if len(c.b.events) > 0 {
			if c.b.parted { // decide waits for the core
				c.shard.gate.yield(&c.slot)
			}
			c.b.writes = writeAtOnce // the core may have something for other routers
			c.r.decide(c.b)
		}
		c.b.run()
		if len(c.b.events) == 0 {
			return
		}
	}
}

// noteRest notes since when a frame is incomplete: rest octets of one are here, the first of
// them only now when whole frames were before them.
func (c *reader) noteRest(rest int, first bool) {
	since := c.frameSince.Load()
	switch {
	case rest == 0 && since != 0:
		c.frameSince.Store(0)
	case rest > 0 && (first || since == 0):
		c.frameSince.Store(c.b.now)
	}
}

// Fail closes the connection with an error of the layer below the AMQP engine, for the peer to
// read. It belongs to the reader.
func (c *Conn) Fail(e *amqp.Error) {
	c.Begin()
	c.in.fail(e)
	c.End()
}

func (c *reader) fail(e *amqp.Error) {
	c.failed = e
	s := c.lock()
	s.eng.Close(e)
	s.cutWhenOut = true
	s.flushAndUnlock(c.b)
	c.b.run()
}

// engine is how the AMQP engine reaches the connection.
type engine struct{ *Conn }

func (e engine) Lock()   { e.mu.Lock() }
func (e engine) Unlock() { e.mu.Unlock() }

// Flush routes what has been read so far. Answers that wait to be written can wait on.
func (e engine) Flush() {
	e.in.routeRead()
	if e.in.b.busy() {
		e.in.b.run()
	}
}

// Follow sees that what is read next goes on behind what came before it on routed links: complete
// messages that were gathered, and detaches, which the core passes on.
func (e engine) Follow(*amqp.Session) {
	b := e.in.b
	if b.ordered {
		e.in.routeRead()
	}
	if b.parted {
		b.run() // what came before it is told first
		if len(b.events) > 0 {
			e.in.carryOut()
		}
		b.parted = false
	}
}

// message is a delivery that its reader has not routed yet: all of it, or as much as is needed for that. It is filled
// by parse, when it has come; by find and arrive, under the lock, once the read is over; and is gone after route.
type message struct {
	in      *inLink
	id      amqp.Serial
	format  uint32
	settled bool
	part    bool // the rest has to come
	owned   bool // payload is in no read buffer
	onward  bool // sent on to another address than it came for: notes say which
	passed  bool // through an exchange, which makes it accepted (RT X5)
	state   amqp.Raw
	payload []byte
	since   int64    // when its first frame came, on the router's clock; 0 = now
	span    *Span    // nil = it has none
	tag     []byte   // of a routed link: it goes on with it
	refusal amqp.Raw // rejected without being routed
	d       *delivery
	to      *entry // nil = nobody knows it
	fwd     *forwarding

	route    *anonymousRoute // of an anonymous message to a queue
	via      *brokerLink     // on which it goes, or came
	enlisted *transaction    // that counts it as work

	// back is the connection on which it may not go out, nil when there is none: what an edge router has brought
	// is not for its own clients, and what it has got is not for others (RT F50). Copies of an exchange begin there.
	back *Conn

	// What parse has found, but for messages of routed links.
	header   amqp.Range
	sections amqp.Range // of the message annotations
	insertAt int        // where annotations belong when there are none
	notes    annotations
}

// find looks up who takes the message. On an anonymous link m.to is known already.
func (m *message) find() {
	if !m.in.anon {
		m.to = m.in.addr.Load()
	}
	m.fwd, m.back = noForwarding, m.in.edge
	if m.route != nil {
		return
	}
	if m.to != nil && m.refusal == nil && (!m.to.controlOnly || m.in.control) {
		m.fwd = m.to.fwd.Load()
	}
	if m.in.beyond != nil && m.refusal == nil && m.fwd.paths() == 0 {
		m.sendBeyond()
	}
}

// maxBatch bounds the messages that are parsed before they are routed.
const maxBatch = 1024

// Transfer takes in one frame of a delivery. It runs in the reader, without the lock.
func (e engine) Transfer(l *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	c := e.Conn
	in, ok := l.Owner.(*inLink)
	if !ok {
		return &amqp.Error{Condition: amqp.ErrCondIllegalState, Description: "transfer on a link that is not attached"}
	}
	c.in.more = t.More
	in.sess.frameSize += (len(payload) - in.sess.frameSize) >> 3
	if p := in.partial; len(payload) > in.limit || p != nil && p.size+len(payload) > in.limit {
		c.in.refuseLong(in, t)
		return nil
	}
	if !in.listed {
		in.listed = true
		c.in.b.links = append(c.in.b.links, in)
	}
	p := in.partial
	tag := t.DeliveryTag
	if in.pair == nil {
		tag = nil
	} else if tag == nil {
		tag = []byte{} // RT F86: the sender's, even so
	}
	if in.pair != nil {
		if c.in.b.parted || p != nil || t.More {
			e.Follow(l.Session)
		}
		c.in.b.ordered = true
	}
	if p == nil {
		state, _ := relayed(t.State) // RT F72, F73
		if in.router {
			in.owed++
		}
		if t.Aborted {
			c.in.b.unsent(in)
			return nil
		}
		if !t.More {
			m := c.in.b.message()
			m.in, m.id, m.settled = in, amqp.Serial(t.DeliveryID.V), t.Settled.V
			m.format, m.state, m.payload, m.tag = t.MessageFormat.V, state, payload, tag
			c.in.parse(m)
			return nil
		}
		p = c.in.newPartial()
		*p = partial{in: in, since: c.in.b.now, id: amqp.Serial(t.DeliveryID.V), format: t.MessageFormat.V, state: state, tag: tag}
		in.begin(p)
	}
	c.in.takePart(in, p, t, payload)
	return nil
}

// parse finds what routing needs of a complete message. It is routed with the others of this read.
func (c *reader) parse(m *message) {
	if m.in.pair != nil {
		m.refusal = fault(m.tag, m.payload)
	} else if n := len(c.b.messages); n < 2 || !m.repeats(&c.b.messages[n-2]) {
		c.walk(m, true)
	}
	if c.tracing != nil {
		c.beginSpan(m)
	}
	if c.messageLog != 0 {
		c.logMessage("Received", m.in.l.Name, m.in.source, string(m.in.template), m.payload, true)
	}
	if len(c.b.messages) >= maxBatch {
		c.routeRead()
		c.b.run()
	}
}

// repeats takes over what was found of the message before, if both begin with the same octets and these say all that
// routing needs. Between routers most do, and to walk their annotations is a fifth of a router's work.
func (m *message) repeats(before *message) bool {
	in := m.in
	if !before.sections.Present() || before.in != in || before.refusal != nil || in.depth != amqp.DepthMessageAnnotations ||
		in.anon && before.notes.to == nil || !bytes.HasPrefix(m.payload, before.payload[:before.sections.End]) {
		return false
	}
	m.header, m.sections, m.insertAt, m.notes, m.to = before.header, before.sections, before.insertAt, before.notes, before.to
	m.route = before.route
	return true
}

// fault returns what is wrong with a message, as far as routed links care (RT E54, E62).
func fault(tag, payload []byte) amqp.Raw {
	if len(tag) > amqp.MaxTag {
		return rejectTag
	}
	if amqp.BeginsBehind(payload, amqp.DepthHeader) {
		return nil
	}
	if _, err := amqp.WalkMessage(payload, amqp.DepthHeader, true); err != nil {
		return rejectInvalidMessage
	}
	return nil
}

// walk looks at a message as far as it is here. It reports false when more of it is needed;
// what is wrong with it is in m.refusal.
func (c *reader) walk(m *message, complete bool) bool {
	if !m.in.anon && amqp.BeginsBehind(m.payload, m.in.depth) {
		return true
	}
	s, err := amqp.WalkMessage(m.payload, m.in.depth, complete)
	if err == amqp.ErrNeedMore {
		return false
	}
	if err != nil { // RT E54
		m.refusal = rejectInvalidMessage
		return true
	}
	if m.in.rights != nil && !m.in.rights.UserIDProxy {
		if m.refusal = c.proxied(&s, m.payload); m.refusal != nil {
			return true
		}
	}
	m.header, m.sections = s.Header, s.MessageAnnotations
	m.insertAt = max(s.Header.End, s.DeliveryAnnotations.End)
	if m.sections.Present() {
		if e := m.notes.read(m.sections.Value(m.payload), c.o.StripIn); e != nil { // RT E56
			m.refusal = amqp.AppendRejected(nil, e)
			if complete || len(m.payload) >= streamAt || m.notes.stream { // else it comes here again
				c.r.logf("ROUTER", Warning, "[C%d][L%d] Message rejected - invalid MA section: %s", c.o.ID, m.in.id, e.Description) // CFG R30
			}
			return true
		}
		if m.notes.hops > c.r.radius()+1 && !m.in.control { // RT E57
			m.refusal = amqp.StateReleased
			return true
		}
	}
	if m.in.anon {
		if m.in.router && m.notes.to == nil {
			if s, err = amqp.WalkMessage(m.payload, amqp.DepthProperties, complete); err == amqp.ErrNeedMore {
				return false
			} else if err != nil {
				m.refusal = rejectInvalidMessage
				return true
			}
		}
		c.resolve(m, &s)
	}
	return true
}

// resolve finds the address of a message on an anonymous link (RT F2, E58, E60).
func (c *reader) resolve(m *message, s *amqp.Sections) {
	to, phase := m.notes.to, m.notes.phase
	if to == nil {
		var ok bool
		var err error
		if to, ok, err = s.To(m.payload); err != nil {
			m.refusal = rejectInvalidMessage
			return
		} else if !ok {
			to = nil
		}
		phase = 0
	}
	if len(to) == 0 {
		m.refusal = rejectNoAddress
		return
	}
	in := m.in
	if in.toQueues && phase == 0 {
		if m.route = c.cachedRoute(in, to); m.route != nil {
			m.to = m.route.target
			return
		}
	}
	if a := in.addresses[string(to)]; a != nil && phase == 0 && !a.gone.Load() {
		m.to = a
		return
	}
	if c.remote.Load().restricted() && !c.maySend(string(to)) {
		m.refusal = rejectTarget
		return
	}
	auditName := c.auditName(string(to))
	if auditName != nil {
		m.notes.requester = auditName
	}
	key, ok := c.r.home.Key(string(to), '0'+phase)
	if !ok {
		m.refusal = rejectNoAddress
		return
	}
	if tenant := c.remote.Load().tenant; key.Class() == address.Mobile && tenant != "" {
		key = address.MobileKey('0'+phase, tenant.Full(key.Text()))
		if in.beyond != nil {
			m.notes.to = []byte(key.Text()) // EDGE 2.7
		}
	}
	if in.toQueues && phase == 0 {
		if m.route = c.findRoute(in, to, key); m.route != nil {
			m.to = m.route.target
			return
		}
	}
	a := c.r.lookup(key)
	if a != nil && a.endpoint != nil {
		return
	}
	if a == nil {
		if !m.in.router && c.r.distributionOf(key) == Unavailable { // RT E61
			m.refusal = rejectUnavailable
		}
		return
	}
	m.to = a
	if phase == 0 && auditName == nil {
		if in.addresses == nil || len(in.addresses) >= 1024 {
			in.addresses = make(map[string]*entry)
		}
		in.addresses[string(to)] = a
	}
}

var rejectInvalidMessage = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
	Condition: amqp.ErrCondDecodeError, Description: "invalid message format"}))

var rejectNoAddress = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
	Condition: amqp.ErrCondPreconditionFailed, Description: "Routing failure: no address present"}))

var rejectUnavailable = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
	Condition: amqp.ErrCondNotFound, Description: "Deliveries cannot be sent to an unavailable address"}))

// routeRead routes the messages gathered so far. The unsettled ones are entered in their
// sessions first, under one lock, so that no answer can come before its record.
func (c *reader) routeRead() {
	b := c.b
	if len(b.messages) == 0 {
		return
	}
	s := c.lock()
	for i := range b.messages {
		m := &b.messages[i]
		m.find()
		m.in.inRead++
		s.arrive(m, b)
		if s.transactions != nil && m.in.pair != nil && m.in.pair.commits {
			s.vetoCommit(m, b)
		}
	}
	c.round++
	for _, in := range b.links {
		in.spent(in.l.CreditOut(), b.now)
		if in.direct != nil && in.l.Overdrawn() { // a peer that takes revoked credit for endless needs a flow
			s.updateCredit(in)
			b.touch(c.Conn)
		}
	}
	s.unlock()
	for i := range b.messages {
		m := &b.messages[i]
		c.route(m)
		if m.span != nil {
			m.span.letGo()
		}
	}
	for _, in := range b.links {
		in.inRead = 0
		in.run, in.balanced = 0, 0
		in.runTo, in.runAddr, in.runTrack = nil, nil, nil
	}
	clear(b.messages)
	clear(b.legs)
	b.messages, b.legs, b.ordered = b.messages[:0], b.legs[:0], false
}

// arrive books a message that has come, or begun to. An unsettled one is entered in its session: no
// answer can come before that.
func (c *sender) arrive(m *message, b *batch) {
	in := m.in
	c.counts.LastDelivery = b.now
	in.counts.Deliveries++
	if in.direct != nil || m.route != nil || m.state != nil {
		c.steer(m, b)
	}
	if m.settled {
		in.counts.countSettled(m.wanted(), b.second)
		return
	}
	var d *delivery
	if n := len(c.free); n > 0 {
		d = c.free[n-1]
		c.free = c.free[:n-1]
	} else {
		d = new(delivery)
	}
	d.in, d.id, d.at = in, m.id, b.second
	if m.part {
		d.arriving = new(arriving)
	}
	if d.prev = in.last; d.prev == nil {
		in.first = d
	} else {
		d.prev.next = d
	}
	in.last, m.d = d, d
	if m.span != nil {
		c.follow(d, m.span)
	}
	in.counts.Unsettled++
	in.sess.inSaid.enter(d.id)
	in.sess.in.Put(d.id, d)
}
