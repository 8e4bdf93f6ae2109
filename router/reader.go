package router

import (
	"bytes"
	"errors"

	"qdrouter/address"
	"qdrouter/amqp"
)

// connReader holds the state that only the connection's reader goroutine may use.
//
// Messages that arrive together are forwarded together, because locking and writing to a destination for each message would cost
// more than everything else. Input runs the engine over all bytes read, while Transfer only collects the messages. routeBuffered
// then registers them and chooses their destinations, and runBatch visits each destination once. Follow does this early where
// routed links require it to preserve order.
type reader struct {
	*Conn
	b      *batch
	failed *amqp.Error
	closed bool   // a close frame was received or sent
	ended  bool   // Done was called
	parts  int    // bytes held for incomplete messages
	more   bool   // the last transfer frame had the more flag
	round  uint32 // counts the calls of routeBuffered that had messages

	slot         readSlot
	borrowed     *[readBufferSize]byte // between BorrowBuffer and ReturnBuffer
	coalesce     bool                  // the shard was busy at BorrowBuffer
	joining      inPlace
	sparePartial *partial

	tracing    *Tracing    // snapshot for the current read; nil = tracing is off
	disallowed *Disallowed // policy has ended the connection
	leave      func()      // removes the connection from the policy's counts
}

// Begin prepares the connection for a burst of Input calls. End must follow when the socket has no more data for now. Between the
// two, the reader holds buffers that an idle connection does not need.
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

// End releases the buffers that Begin acquired.
func (c *Conn) End() {
	if c.in.b != nil {
		c.in.b.done()
		c.in.b = nil
	}
}

// Unfinished reports whether the most recent message is incomplete. Only the reader goroutine may call it.
func (c *Conn) Unfinished() bool { return c.in.more }

// ErrClosed is returned by Input after the peer's close frame.
var ErrClosed = errors.New("connection closed")

// emptyFrameSize is the size of a heartbeat frame, in bytes.
const emptyFrame = 8

// Input processes the complete frames at the start of buf and returns their total size. It does not retain buf. After an error the
// caller must stop reading; the router sends any close frame and then cuts the socket.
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
	c.in.b.arena = c.in.b.arena[:0] // the rewritten annotations have been sent or copied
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

// runBatch performs the work and the core events that this read has caused. Events go first, so that the core's replies share the
// same writes. It loops because running the batch can add events, which the core must see only after that work.
func (c *reader) carryOut() {
	for {
		if len(c.b.events) > 0 {
			if c.b.parted { // the reader is about to wait for the core
				c.shard.gate.yield(&c.slot)
			}
			c.b.writes = writeAtOnce // the core may have output for other routers
			c.r.decide(c.b)
		}
		c.b.run()
		if len(c.b.events) == 0 {
			return
		}
	}
}

// notePartialFrame records when the incomplete frame at the end of the input started. rest is its size so far. first reports that
// complete frames preceded it, so it started in this read.
func (c *reader) noteRest(rest int, first bool) {
	since := c.frameSince.Load()
	switch {
	case rest == 0 && since != 0:
		c.frameSince.Store(0)
	case rest > 0 && (first || since == 0):
		c.frameSince.Store(c.b.now)
	}
}

// Fail closes the connection and sends the peer an error from the layer below the AMQP engine. Only the reader goroutine may call
// it.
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

// frameHandler implements the callbacks through which the AMQP engine passes frames to the router.
type engine struct{ *Conn }

func (e engine) Lock()   { e.mu.Lock() }
func (e engine) Unlock() { e.mu.Unlock() }

// Flush routes the messages read so far. It does not write if only replies are pending.
func (e engine) Flush() {
	e.in.routeRead()
	if e.in.b.busy() {
		e.in.b.run()
	}
}

// Follow makes the next frame follow everything that preceded it on routed links: buffered complete messages, and detaches, which
// the core forwards.
func (e engine) Follow(*amqp.Session) {
	b := e.in.b
	if b.ordered {
		e.in.routeRead()
	}
	if b.parted {
		b.run() // work from before the detach goes first
		if len(b.events) > 0 {
			e.in.carryOut()
		}
		b.parted = false
	}
}

// A message is a received delivery that has not been routed yet. It may be incomplete, if enough has arrived to route it.
// parseMessage fills it in on arrival, and lookUpForwarding and recordArrival complete it under the lock at the end of the read. It
// is invalid after routeMessage.
type message struct {
	in      *inLink
	id      amqp.Serial
	format  uint32
	settled bool
	part    bool // more frames will follow
	owned   bool // payload is not in a read buffer
	onward  bool // forwarded to another address than it was sent to; notes has that address
	passed  bool // went through an exchange, so the router accepts it (RT X5)
	state   amqp.Raw
	payload []byte
	since   int64    // arrival of the first frame, on the router's clock; 0 = now
	span    *Span    // nil if the message is not traced
	tag     []byte   // on a routed link, the delivery tag to forward
	refusal amqp.Raw // if set, the outcome of a message that is refused without being routed
	d       *delivery
	to      *entry // nil = unknown address
	fwd     *forwarding

	route    *anonymousRoute // of an anonymous message to a queue
	via      *brokerLink     // the broker link on which it leaves or arrived
	enlisted *transaction    // the transaction that counts it as work

	// excludedConn is the connection on which the message must not be sent, or nil. A message never returns over the edge
	// connection on which it arrived (RT F50). The copies that an exchange makes are new messages in this respect.
	back *Conn

	// Results of parseMessage; not set on routed links.
	header   amqp.Range
	sections amqp.Range // of the message annotations
	insertAt int        // where annotations belong when there are none
	notes    annotations
}

// lookUpForwarding sets the message's address and forwarding set. On an anonymous link m.to is already set.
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

// maxBatchMessages limits the messages that are parsed before they are routed.
const maxBatch = 1024

// Transfer handles one transfer frame. It runs on the reader goroutine, without the lock.
func (e engine) Transfer(l *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	c := e.Conn
	in, ok := l.Owner.(*inLink)
	if !ok {
		return &amqp.Error{Condition: amqp.ErrCondIllegalState, Description: "transfer on a link that is not attached"}
	}
	c.in.more = t.More
	in.sess.frameSize += (len(payload) - in.sess.frameSize) >> 3
	if p := in.partial; len(payload) > in.limit || (p != nil && p.size+len(payload) > in.limit) {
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
		tag = []byte{} // forward the sender's tag even if it is empty (RT F86)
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

// parseMessage extracts the routing information of a complete message, which is routed later with the rest of the read.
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

// reuseParse copies the parse results of the previous message, if both have the same prefix and that prefix determines the route.
// Between routers most messages do, and parsing their annotations would be a fifth of a router's work.
func (m *message) repeats(before *message) bool {
	in := m.in
	if !before.sections.Present() || before.in != in || before.refusal != nil || in.depth != amqp.DepthMessageAnnotations ||
		(in.anon && before.notes.to == nil) || !bytes.HasPrefix(m.payload, before.payload[:before.sections.End]) {
		return false
	}
	m.header, m.sections, m.insertAt, m.notes, m.to = before.header, before.sections, before.insertAt, before.notes, before.to
	m.route = before.route
	return true
}

// validateRouted returns the rejection for an invalid message on a routed link, or nil (RT E54, E62).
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

// parseSections parses the sections that routing needs, and reports false if more of the message must arrive first. If the message
// is invalid, it sets m.refusal.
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
		m.refusal = c.proxied(&s, m.payload)
		if m.refusal != nil {
			return true
		}
	}
	m.header, m.sections = s.Header, s.MessageAnnotations
	m.insertAt = max(s.Header.End, s.DeliveryAnnotations.End)
	if m.sections.Present() {
		if e := m.notes.read(m.sections.Value(m.payload), c.o.StripIn); e != nil { // RT E56
			m.refusal = amqp.AppendRejected(nil, e)
			if complete || len(m.payload) >= streamAt || m.notes.stream { // otherwise it is parsed again later, and logged then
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

// resolveAnonymous finds the address of a message on an anonymous link (RT F2, E58, E60).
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
		m.route = c.cachedRoute(in, to)
		if m.route != nil {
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
		m.route = c.findRoute(in, to, key)
		if m.route != nil {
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

// routeBuffered routes the messages collected so far. It first registers all unsettled ones under one lock, so that no disposition
// can arrive for an unregistered delivery.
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
		if in.direct != nil && in.l.Overdrawn() { // a peer that mistakes revoked credit for unlimited credit needs a flow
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

// recordArrival counts a message that has arrived or started to arrive. It registers an unsettled one in its session and link,
// which must happen before any copy is sent.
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
	d.prev = in.last
	if d.prev == nil {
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
