package router

import (
	"strconv"
	"time"

	"qdrouter/amqp"
)

// An rpcClient sends requests to a service of the interior router and receives the replies, over one link in each direction (IR
// 6.2). Requests are sent as far as there is credit; the rest wait in order (EDGE 2.3, 4.6).
type caller struct {
	e       *edge
	to      string
	out     *outLink
	replyTo string
	// lastID is the correlation id of the latest request.
	next    uint64
	waiting []*call
	sent    map[string]*call

	heard    uint64        // number of replies received
	patience time.Duration // waiting requests fail after this long without any reply; 0 = never
	watch    *Timer        // enforces stallTimeout
}

// An rpcCall is one request of an rpcClient.
type call struct {
	limit  time.Duration // counted from when the request is sent
	ask    func(replyTo, id string) []byte
	answer func(m *amqp.Message) // called once; m is nil after a timeout or the loss of the connection
	id     string
	timer  *Timer
	over   bool
}

// start resets the client and attaches its two links to the service at address to.
func (x *caller) begin(e *edge, to string) {
	*x = caller{e: e, to: to, next: x.next, sent: make(map[string]*call)}
	e.attach(CoreSession, amqp.RoleSender, "", to, func(p *post, _ *amqp.Attach) {
		x.out = p.link.out
		p.speaks(x.send)
	})
	e.attachWith(CoreSession, amqp.RoleReceiver, &amqp.Source{Dynamic: true}, &amqp.Target{}, func(p *post, a *amqp.Attach) {
		p.what = "replies of " + to
		x.replyTo = a.Source.Address.V
		p.takes(a, 100, x.read)
		x.send()
	})
}

// ready reports whether both links are attached.
func (x *caller) ready() bool { return x.out != nil && x.replyTo != "" && !x.out.removed }

// stop fails all requests, because the connection has ended.
func (x *caller) end() {
	sent := x.sent
	x.sent, x.out, x.replyTo = nil, nil, ""
	for _, c := range sent {
		c.end(nil)
	}
	x.giveUp()
	if x.watch != nil {
		x.watch.Stop()
	}
}

// failWaiting fails the requests that have not been sent.
func (x *caller) giveUp() {
	waiting := x.waiting
	x.waiting = nil
	for _, c := range waiting {
		c.end(nil)
	}
}

func (x *caller) call(c *call) {
	x.waiting = append(x.waiting, c)
	x.send()
	x.look()
}

// watchForStall fails the waiting requests if no reply arrives within stallTimeout. An interior router that has stopped replying
// gives no credit either, so they would never be sent and never time out.
func (x *caller) look() {
	if x.patience == 0 || x.watch != nil || len(x.waiting) == 0 {
		return
	}
	heard := x.heard
	x.watch = (&Core{x.e.r}).After(x.patience, func() {
		x.watch = nil
		if x.heard == heard {
			x.giveUp()
		}
		x.look()
	})
}

// sendWaiting sends the waiting requests, as far as there is credit.
func (x *caller) send() {
	if !x.ready() || len(x.waiting) == 0 {
		return
	}
	b := x.e.r.newBatch()
	free, n := x.e.r.free(x.out), 0
	for ; n < len(x.waiting) && free > 0; n++ {
		c := x.waiting[n]
		x.waiting[n] = nil
		if c.over {
			continue
		}
		x.next++
		c.id = strconv.FormatUint(x.next, 10)
		x.sent[c.id] = c
		c.timer = (&Core{x.e.r}).After(c.limit, func() { x.done(c, nil) })
		b.speak(x.out, c.ask(x.replyTo, c.id))
		free--
	}
	x.waiting = x.waiting[n:]
	if len(x.waiting) == 0 {
		x.waiting = nil
	}
	b.run()
	b.done()
}

// handleReply completes the request that msg answers. A reply that arrives after the timeout is ignored.
func (x *caller) read(msg []byte) {
	m, err := amqp.DecodeMessage(msg)
	if err != nil || m.Properties == nil {
		return
	}
	x.heard++
	id, _ := m.Properties.CorrelationID.(string)
	if c := x.sent[id]; c != nil {
		x.done(c, m)
	}
}

func (x *caller) done(c *call, m *amqp.Message) {
	if x.sent[c.id] == c {
		delete(x.sent, c.id)
	}
	c.end(m)
}

// finish passes the reply, or nil, to onReply unless the call has already finished.
func (c *call) end(m *amqp.Message) {
	if c.over {
		return
	}
	c.over = true
	if c.timer != nil {
		c.timer.Stop()
	}
	c.answer(m)
}
