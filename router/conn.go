package router

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/safetext"
)

// Conn is one connection, from the AMQP header on. Its owner in package transport feeds it what
// the socket brings and is told nothing back but when to stop.
//
// Input, Done and Opened's callback belong to the owner's reader goroutine; the rest may be
// called from any.
type Conn struct {
	r              *Router
	o              ConnOptions
	routerCapacity uint32 // credit given on each link from another router
	wire           Wire
	shard          *shard
	born           int64 // nanoseconds on the router's clock

	messageLog  messageLog
	linkAccount account // of its sessions and links
	account     account // of what waits for the peer, and of what it has sent in part

	slot       atomic.Int32 // where batches usually keep this connection's work
	lastRead   atomic.Int64 // nanoseconds on the router's clock
	lastNews   atomic.Int64 // likewise, when more came than a frame to keep the connection
	lastWrite  atomic.Int64
	trace      atomic.Bool                // frames are wanted in the log
	heartbeat  atomic.Int64               // nanoseconds between frames that the peer wants at the least, 0 = none
	frameSince atomic.Int64               // since when a frame is here in part, 0 = it is not
	expired    atomic.Pointer[amqp.Error] // why time ended the connection
	killed     atomic.Bool
	seenOff    atomic.Bool  // it was closed for its client to connect again
	lookAt     atomic.Int64 // when lookAtStalls has something to do, 0 = never
	laneDue    atomic.Int64 // when openLanes has something to do, 0 = never

	remote atomic.Pointer[remote] // nobody until its open is in

	// windowed says that sessions have an incoming window of a configured size. It is fixed before the first
	// of them.
	windowed bool

	in reader // of the goroutine that reads the connection

	mu  sync.Mutex
	out sender // had by lock

	near *neighbour // of an inter-router connection; owned by the core
	told tracking   // what an edge router is told; owned by the core

	anonymous anonymousBindings // owned by the core

	timer timerEntry // owned by Router.timers

	// Owned by the timer goroutine.
	keptThen int64 // on the account when the budget was last found full
	stands   int   // how often in a row nothing had been taken off it
}

// remote is what the other end of a connection has said in its open. It does not change.
type remote struct {
	container   string
	properties  amqp.Map
	vhost       string   // it belongs to
	policyVhost string   // the same if a policy has admitted it, which the peer cannot make up; otherwise ""
	rights      *Rights  // nil = all
	denials     *Denials // with rights
	maxSessions uint32   // that policy gives it; 0 = those of the listener
	tenant      address.Space
	cost        uint32 // the larger of both ends' (RT E3)
	streams     bool   // it offers links for streams (IR 1.4)
}

// nobody is the peer before its open.
var nobody = new(remote)

// maxSessions is the most that a connection may have (CFG 3.2).
const maxSessions = 32768

// linkCapacity is the credit window of an in-link where the configuration gives none.
const linkCapacity = 250

// NewConn adds a connection whose AMQP header exchange is over. An outgoing one sends its open
// at once (CFG L9).
func (r *Router) NewConn(o ConnOptions, w Wire) *Conn {
	now := r.now()
	c := &Conn{r: r, o: o, wire: w, born: now, messageLog: parseMessageLog(o.MessageLog), account: account{budget: &r.budget}, linkAccount: account{budget: &r.linkRoom}}
	c.in.Conn, c.out.Conn = c, c
	c.shard = &r.shards[r.nextShard.Add(1)%uint64(len(r.shards))]
	c.remote.Store(nobody)
	c.lastRead.Store(now)
	c.lastWrite.Store(now)
	c.routerCapacity = o.LinkCapacity
	if o.LinkCapacity == 0 {
		c.o.LinkCapacity, c.routerCapacity = linkCapacity, routerCapacity
		if o.Role == RoleEdge { // one link of an edge router is for all its clients of an address
			c.o.LinkCapacity = routerCapacity
		}
	}
	if o.Protocol == "" {
		c.o.Protocol = "amqp"
	}
	if o.MaxSessions == 0 || o.MaxSessions > maxSessions {
		c.o.MaxSessions = maxSessions
	}
	c.windowed = o.MaxSessionFrames != 0
	c.out.eng = amqp.NewConn(amqp.ConnConfig{
		ContainerID:         r.opts.ID,
		Hostname:            o.Hostname,
		MaxFrameSize:        max(o.MaxFrameSize, 512),
		ChannelMax:          uint16(c.o.MaxSessions - 1),
		IdleTimeout:         uint32(min(o.IdleTimeout.Milliseconds()/2, math.MaxUint32)), // RT 1.1, CFG L10
		OfferedCapabilities: openCapabilities,
		DesiredCapabilities: openCapabilities,
		Properties:          r.openProperties(&c.o),
		SessionFrames:       o.MaxSessionFrames,
	}, engine{c})
	r.traceNew(c)
	r.addConn(c)
	r.timers.set(c, r.nextTick(c))
	return c
}

var openCapabilities = amqp.Raw(amqp.AppendValue(nil, []amqp.Symbol{"ANONYMOUS-RELAY", capStreaming}))

// openProperties are those of RT E2, in its order.
func (r *Router) openProperties(o *ConnOptions) amqp.Raw {
	m := amqp.Map{
		{Key: amqp.Symbol("product"), Value: "qpid-dispatch-router"},
		{Key: amqp.Symbol("version"), Value: r.opts.Version},
		{Key: amqp.Symbol("qd.conn-id"), Value: int32(o.ID)},
	}
	if o.Cost > 1 {
		m = append(m, amqp.MapEntry{Key: amqp.Symbol("qd.inter-router-cost"), Value: int32(o.Cost)})
	}
	if o.Role.OfRouters() {
		m = append(m, amqp.MapEntry{Key: amqp.Symbol("qd.annotations-version"), Value: int32(1)})
	}
	failover := o.Failover
	if o.MoreFailover != nil {
		failover = append(o.MoreFailover(), failover...)
	}
	if len(failover) > 0 {
		m = append(m, amqp.MapEntry{Key: amqp.Symbol("failover-server-list"), Value: failover})
	}
	return amqp.AppendValue(nil, append(m, o.OpenProperties...))
}

// Start sends the open of an outgoing connection.
func (c *Conn) Start() {
	b := c.r.newBatch()
	s := c.lock()
	s.eng.Open()
	s.flushAndUnlock(b)
	b.run()
	b.done()
}

// Close closes the connection in good order with an error, or none, and cuts it when the peer
// has answered or the transport gives up.
func (c *Conn) Close(e *amqp.Error) {
	b := c.r.newBatch()
	s := c.lock()
	if !s.dead {
		s.eng.Close(e)
	}
	s.flushAndUnlock(b)
	b.run()
	b.done()
}

// Disallowed tells why policy has ended the connection, when it was opened or later, nil when it has not.
// It belongs to the reader.
func (c *Conn) Disallowed() *Disallowed { return c.in.disallowed }

// SeenOff reports whether the router has ended the connection for its client to connect again.
func (c *Conn) SeenOff() bool { return c.seenOff.Load() }

// Error returns what ended the connection, nil when nothing did or the peer closed without one.
func (c *Conn) Error() *amqp.Error {
	if c.in.failed != nil {
		return c.in.failed
	}
	return c.expired.Load()
}

// Number returns the n of [Cn].
func (c *Conn) Number() uint64 { return c.o.ID }

// HasOpened reports whether the peer's open has come and been accepted.
func (c *Conn) HasOpened() bool { return c.remote.Load() != nobody }

// Done tells that the socket is gone. All links are lost with it (RT 2.9).
func (c *Conn) Done() {
	if c.in.ended {
		return
	}
	c.in.ended = true
	c.Begin()
	snd := c.lock()
	for snd.writing { // the last words; the owner has bounded how long they may take
		snd.writerGone = make(chan struct{})
		gone := snd.writerGone
		snd.unlock()
		<-gone
		c.lock()
	}
	engine{c}.left()
	snd.dead = true
	var lost []*amqp.Session
	snd.eng.Sessions(func(s *amqp.Session) { lost = append(lost, s) })
	for _, s := range lost {
		engine{c}.loseSession(s)
	}
	snd.eng.Out, snd.spare = nil, nil
	snd.chargeOutput()
	snd.linkAccount.keep(-int(snd.linkAccount.kept.Load()))
	snd.waiting, snd.waited, snd.lanes, snd.committing, snd.watched, snd.heeded, snd.free = nil, nil, nil, nil, nil, nil, nil
	snd.unlock()
	c.r.timers.remove(c) // nothing wakes a dead connection any more
	c.in.carryOut()
	c.End()
	c.r.removeConn(c, c.HasOpened())
}

// RemoteOpen answers the peer's open.
func (e engine) RemoteOpen(o *amqp.Open) *amqp.Error {
	c := e.Conn
	o = o.Clone()
	c.out.eng.Remote = o
	said := &remote{container: o.ContainerID, cost: max(c.o.Cost, 1), streams: slices.Contains(o.OfferedCapabilities.Symbols(), capStreaming)}
	if v, err := o.Properties.Value(); err == nil {
		said.properties, _ = v.(amqp.Map)
	}
	if c.o.Role.OfRouters() {
		for _, p := range said.properties {
			key, ok := p.Key.(amqp.Symbol)
			if !ok {
				break // what follows is not read (IR 1.4)
			}
			n, isInt := p.Value.(int32)
			switch {
			case key == "qd.inter-router-cost" && isInt && n > 0:
				said.cost = max(said.cost, uint32(n))
			case key == "qd.annotations-version" && isInt:
				c.r.logf("ROUTER", Debug, "Remote router annotations version: %d", n)
			}
		}
	}
	if !e.admit(o, said) {
		return nil
	}
	said.vhost = cmp.Or(said.vhost, c.o.PolicyVhost, o.Hostname.V)
	if c.o.MultiTenant && !c.o.Role.OfRouters() { // what routers send is for many
		var err error
		if said.tenant, err = address.NewSpace(said.vhost); err != nil { // CFG U2, SEC 7.2
			return &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: err.Error()}
		}
	}
	if n := o.MaxFrameSize; n.Set && n.V < amqp.MinMaxFrameSize { // CFG R27
		c.r.logf("SERVER", Warning, "[C%d] max-frame-size %d of the peer is too small, %d is used", c.o.ID, n.V, amqp.MinMaxFrameSize)
	}
	if t := time.Duration(o.IdleTimeout.V) * time.Millisecond; t > 0 {
		c.heartbeat.Store(int64(max(t/2, 20*time.Millisecond))) // CFG L12
		c.r.timers.set(c, c.r.nextTick(c))
	}
	if !c.out.eng.OpenSent() {
		c.out.readyOut()
		c.out.eng.Open()
	}
	c.remote.Store(said)
	c.r.NoteEvent(c.peer(ConnectionOpened, ""))
	c.in.b.touch(c)
	c.in.b.post(event{kind: eventCall, call: func(r *core) { r.connOpened(c) }})
	if c.o.Role == RoleInterRouter && c.r.opts.Mode == Interior {
		c.in.b.post(event{kind: eventCall, call: func(r *core) { r.openNeighbour(c) }})
	}
	text := func() string { return c.openedText(said) }
	if c.o.Opened != nil {
		c.o.Opened(o, text) // which may log that the connection came
	}
	if c.r.opts.Log.Enabled("ROUTER_CORE", Info) {
		c.r.logf("ROUTER_CORE", Info, "[C%d] %s", c.o.ID, text())
	}
	return nil
}

// openedText is the text of CFG G14 for an opened connection.
func (c *Conn) openedText(p *remote) string {
	dir, encrypted, auth, user := "out", "no", "no", "(null)"
	if c.o.Incoming {
		dir = "in"
	}
	if c.o.Encrypted {
		encrypted = c.o.SSLProto
	}
	if c.o.SASL != "" {
		auth = c.o.SASL
	}
	if c.o.User != "" {
		user = c.o.User
	}
	return fmt.Sprintf("Connection Opened: dir=%s host=%s vhost=%s encrypted=%s auth=%s user=%s container_id=%s props=%s",
		dir, c.o.Host, p.tenant, encrypted, auth, user, p.container, propsText(p.properties))
}

// propsMax bounds what the log has of a peer's properties, in octets.
const propsMax = 4096

func propsText(m amqp.Map) string {
	if len(m) == 0 {
		return ""
	}
	s := []byte{'{'}
	for i, e := range m {
		if i > 0 {
			s = append(s, ", "...)
		}
		s = append(append(append(s, traceValue(e.Key)...), '='), traceValue(maskSecret(e))...)
		if len(s) > propsMax {
			return safetext.Truncate(string(s), propsMax) + "...}"
		}
	}
	return string(append(s, '}'))
}

func (e engine) RemoteClose(cl *amqp.Close) {
	c := e.Conn
	e.left() // before the peer can know that its close is here
	if cl.Error != nil {
		ce := *cl.Error
		c.in.failed = &amqp.Error{Condition: ce.Condition, Description: ce.Description}
	}
	var lost []*amqp.Session
	c.out.eng.Sessions(func(s *amqp.Session) { lost = append(lost, s) })
	c.out.orderly = cl.Error == nil || (c.o.Role.OfRouters() && cl.Error.Description == ShuttingDown)
	for _, s := range lost {
		e.loseSession(s)
	}
	c.out.orderly = false
	c.in.closed = true
	c.out.cutWhenOut = true
	c.in.b.touch(c)
	c.in.b.post(event{kind: eventCall, call: func(r *core) { r.connClosed(c) }})
}
