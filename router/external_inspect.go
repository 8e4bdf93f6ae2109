package router

import (
	"qdrouter/amqp"
	"qdrouter/router/internal/external"
)

// inspections ask the broker of one connection what kind of node an address is (QUEUE 12.1). The core owns them.
type inspections struct {
	r       *core
	conn    *Conn
	waiting []string // addresses
	running int
	askers  map[string]map[*ExternalShard]func(external.Node)
}

// maxInspections bounds those that run at once, because each takes a session.
const maxInspections = 8

// inspect calls done later, unless the shard has closed or has asked again.
func (s *ExternalShard) inspect(done func(external.Node)) {
	r, address := s.q.r, s.q.address()
	all := r.external.inspected[s.conn]
	if all == nil {
		all = &inspections{r: r, conn: s.conn, askers: map[string]map[*ExternalShard]func(external.Node){}}
		r.external.inspected[s.conn] = all
	}
	if all.askers[address] == nil {
		all.waiting = append(all.waiting, address)
	}
	addToSet(all.askers, address, s, done)
	all.startWaiting()
}

func (all *inspections) startWaiting() {
	for all.running < maxInspections && len(all.waiting) > 0 {
		x := &inspection{inspections: all, address: all.waiting[0]}
		all.waiting, all.running = all.waiting[1:], all.running+1
		all.r.postCall(func(*core) { x.start() })
	}
	if all.running == 0 {
		delete(all.r.external.inspected, all.conn)
	}
}

type inspection struct {
	*inspections
	address string
	limit   *Timer  // nil once it has finished
	pair    []*Link // to the management node: the sender, and the receiver
}

func (x *inspection) start() {
	x.limit = x.r.after(brokerRequestTimeout, func() { x.finish(external.Unknown) })
	product, name, choose := x.conn.product(), "probe."+RandomName(), (*lockedConn).loneSession
	if product.Inspection == external.ByProbe {
		p := &probe{closes: true, done: func(_ *amqp.Attach, refusal *amqp.Error) { x.finish(product.NodeOfProbe(refusal)) }}
		p.start(x.r, x.conn, choose, external.ProbeAttach(name, x.address))
		return
	}
	for _, role := range []amqp.Role{amqp.RoleSender, amqp.RoleReceiver} {
		l, err := x.r.attachAsGiven(x.conn, choose, external.ManagementAttach(name, role), x)
		if err != nil {
			x.finish(external.Unknown)
			return
		}
		x.pair, choose = append(x.pair, l), func(*lockedConn) (*session, error) { return l.sess, nil }
	}
}

// Attached implements LinkOwner for both links of the pair. The credit for the reply precedes the request.
func (x *inspection) Attached(a *amqp.Attach) {
	requests, replies := x.pair[0], x.pair[1]
	if a.Role != amqp.RoleSender || replies.isRefusal(a) {
		return
	}
	replies.receiveInCore("management replies", a, 1, func(reply []byte) { x.finish(external.NodeOfReply(reply)) })
	x.r.withConnLocked(x.conn, func(c *lockedConn, _ *batch) { c.eng.Prepare() })
	requests.putInService()
	x.r.sendOwn(requests.out, external.QueueRequest(x.address))
}

// Detached implements LinkOwner.
func (x *inspection) Detached(bool, *amqp.Error) { x.finish(external.Unknown) }

// Lost implements LinkOwner.
func (x *inspection) Lost(bool) { x.finish(external.Unknown) }

func (x *inspection) finish(node external.Node) {
	if x.limit == nil {
		return
	}
	x.limit.Stop()
	x.limit = nil
	for _, l := range x.pair {
		l.Detach(true, nil)
	}
	askers, lost := x.askers[x.address], x.conn.lock().dead
	x.conn.unlock()
	delete(x.askers, x.address)
	for s, done := range askers {
		if !s.closed && !lost {
			done(node)
		}
	}
	x.running--
	x.startWaiting()
}
