package router

import (
	"qdrouter/amqp"
	"qdrouter/router/internal/external"
)

// inspections ask the broker of one connection what kind of node an address is (QUEUE 12.1). The core owns them.
type inspections struct {
	r       *core
	conn    *Conn
	waiting []question
	running int
	askers  map[question]map[*ExternalShard]func(external.Node)
}

// A question is the subject of one inspection.
type question struct {
	address   string
	onlyQueue bool           // the answer is Queue if the address is a queue and not also a topic, and otherwise Unknown
	watcher   *ExternalShard // if set, the question is only whether the queue of this shard still exists
}

// maxInspections bounds those that run at once, because each takes a session.
const maxInspections = 8

// inspect calls done later, unless the shard has closed or has asked again.
func (s *ExternalShard) inspect(done func(external.Node)) {
	s.ask(question{address: s.q.address()}, done)
}

func (s *ExternalShard) ask(about question, done func(external.Node)) {
	r := s.q.r
	all := r.external.inspected[s.conn]
	if all == nil {
		all = &inspections{r: r, conn: s.conn, askers: map[question]map[*ExternalShard]func(external.Node){}}
		r.external.inspected[s.conn] = all
	}
	if all.askers[about] == nil {
		all.waiting = append(all.waiting, about)
	}
	addToSet(all.askers, about, s, done)
	all.startWaiting()
}

func (all *inspections) startWaiting() {
	for all.running < maxInspections && len(all.waiting) > 0 {
		x := &inspection{inspections: all, question: all.waiting[0]}
		all.waiting, all.running = all.waiting[1:], all.running+1
		all.r.postCall(func(*core) { x.start() })
	}
	if all.running == 0 {
		delete(all.r.external.inspected, all.conn)
	}
}

type inspection struct {
	*inspections
	question
	limit *Timer  // nil once it has finished
	pair  []*Link // to the management node: the sender, and the receiver
}

func (x *inspection) start() {
	x.limit = x.r.after(brokerRequestTimeout, func() { x.finish(external.Unknown) })
	product, name, choose := x.conn.product(), "probe."+RandomName(), (*lockedConn).loneSession
	if x.watcher != nil {
		x.watcher.probeExistence(name, func() { x.finish(external.Unknown) })
		return
	}
	if product.Inspection == external.ByProbe {
		x.probeKind()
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

// probeKind keeps its first receiver until the second has ended. Otherwise the broker could delete an unused queue in between, and the
// second receiver would create a topic.
func (x *inspection) probeKind() {
	start := func(p *probe, capability amqp.Symbol) {
		p.start(x.r, x.conn, (*lockedConn).loneSession, external.ProbeAttach("probe."+RandomName(), x.address, capability))
	}
	first, node := &probe{closes: true}, external.Unknown
	first.done = func(_ *amqp.Attach, refusal *amqp.Error) {
		if !x.onlyQueue {
			node = x.conn.product().NodeOfProbe(refusal)
		}
		x.finish(node)
	}
	if x.onlyQueue {
		first.attached = func() {
			start(&probe{closes: true, done: func(_ *amqp.Attach, refusal *amqp.Error) {
				node = external.NodeOfTopicProbe(refusal)
				if first.link.owner != nil {
					first.detach()
				}
			}}, "topic")
		}
	}
	start(first, "queue")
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
	askers, lost := x.askers[x.question], x.conn.lock().dead
	x.conn.unlock()
	delete(x.askers, x.question)
	for s, done := range askers {
		if !s.closed && !lost {
			done(node)
		}
	}
	x.running--
	x.startWaiting()
}
