package router

import (
	"qdrouter/amqp"
	"qdrouter/router/internal/external"
)

// inspections schedules the questions to the external broker on one connection about what kind of
// node an address is (QUEUE 12.1). Autolinks with the same question share one inspection. The core
// owns it.
type inspections struct {
	core    *core
	conn    *Conn
	waiting []question
	running int
	askers  map[question]map[*ExternalShard]func(finding)
}

// A question is what the router wants to learn about an address at an external broker, such as
// whether it is a queue or a topic.
type question struct {
	address   string
	bothKinds bool           // the inspection also asks whether a queue's address is a topic too
	consumes  bool           // the probe is a consumer, which is harmless only while the autolink is attached
	watcher   *ExternalShard // if set, the question is only whether this autolink's queue still exists
}

// A finding is what the router has learned about an address at an external broker.
type finding struct {
	node      external.Node
	onlyQueue bool // the address is not also a topic
	forbidden bool // the router's login lacks a right that the probe needs
	idleness  external.Idleness
}

var noFinding = finding{node: external.Unknown}

// probePrefix starts the name of each link with which the router examines a node.
const probePrefix = "probe."

// maxInspections limits the concurrent queries on one connection to an external broker, such as
// whether an address is a queue or a topic. Each query needs its own session.
const maxInspections = 8

// inspect asks the broker what kind of node the autolink's address is, such as a queue or a topic.
// It calls done later with the result, unless s has closed or has asked again.
func (s *ExternalShard) inspect(done func(finding)) {
	s.ask(question{address: s.q.address(), consumes: s.probed.forbidden}, done)
}

func (s *ExternalShard) ask(about question, done func(finding)) {
	co := s.q.core
	all := co.external.inspected[s.conn]
	if all == nil {
		all = &inspections{core: co, conn: s.conn, askers: map[question]map[*ExternalShard]func(finding){}}
		co.external.inspected[s.conn] = all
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
		all.waiting = all.waiting[1:]
		all.running++
		all.core.postCall(func(*core) { x.start() })
	}
	if all.running == 0 {
		delete(all.core.external.inspected, all.conn)
	}
}

// An inspection finds out what kind of node an address at an external broker is, or whether it
// still exists, with probe links or a request to the broker's management node.
type inspection struct {
	*inspections
	question
	limit *Timer  // the timeout; nil once the inspection has finished
	pair  []*Link // the sender and the receiver to the broker's management node
}

func (x *inspection) start() {
	x.limit = x.core.after(brokerRequestTimeout, x.extendOrFinish)
	product, name, choose := x.conn.product(), probePrefix+RandomName(), (*lockedConn).loneSession
	if x.watcher != nil {
		x.watcher.probeExistence(name, func() { x.finish(noFinding) })
		return
	}
	if product.Inspection == external.ByProbe {
		x.probeKind()
		return
	}
	for _, role := range []amqp.Role{amqp.RoleSender, amqp.RoleReceiver} {
		l, err := x.core.attachAsGiven(x.conn, choose, external.ManagementAttach(name, role), x)
		if err != nil {
			x.finish(noFinding)
			return
		}
		x.pair, choose = append(x.pair, l), func(*lockedConn) (*session, error) { return l.sess, nil }
	}
}

// extendOrFinish runs when an inspection has had no answer for brokerRequestTimeout. Without a result,
// all clients share one link (QUEUE 12.1), so it extends the wait by another brokerRequestTimeout. The
// total exceeds the default idle timeout. It ends the inspection instead if the broker has accepted
// the request link but keeps the session window at 0, as RabbitMQ does during a memory or disk alarm.
func (x *inspection) extendOrFinish() {
	lc := x.conn.lock()
	isBlocked := len(x.pair) > 0 && x.pair[0].out.up && x.pair[0].sess.s.OutWindow() == 0
	lc.unlock()
	if isBlocked {
		x.finish(noFinding)
		return
	}
	x.limit = x.core.after(brokerRequestTimeout, func() { x.finish(noFinding) })
}

// probeKind finds the kind of node by attaching to it as a queue and, if x.bothKinds is set, as a
// topic. Unless x.consumes is set the probes are browsers, because Artemis may delete or purge a
// queue when its last consumer leaves.
func (x *inspection) probeKind() {
	try := func(capability amqp.Symbol, done func(refusal *amqp.Error)) {
		a := external.ProbeAttach(probePrefix+RandomName(), x.address, capability)
		if !x.consumes {
			a.Source.DistributionMode = "copy"
		}
		p := &probe{closes: true, done: func(_ *amqp.Attach, refusal *amqp.Error) { done(refusal) }}
		p.start(x.core, x.conn, (*lockedConn).loneSession, a)
	}
	try("queue", func(refusal *amqp.Error) {
		if refusal != nil || !x.bothKinds {
			x.finish(finding{node: x.conn.product().NodeOfProbe(refusal), forbidden: lacksRight(refusal)})
			return
		}
		try("topic", func(refusal *amqp.Error) {
			x.finish(finding{node: external.Queue, onlyQueue: external.NodeOfTopicProbe(refusal) == external.Queue})
		})
	})
}

func lacksRight(refusal *amqp.Error) bool {
	return refusal != nil && refusal.Condition == amqp.ErrCondUnauthorizedAccess
}

// Attached implements LinkOwner for both links of the pair. The credit for the reply precedes the
// request.
func (x *inspection) Attached(a *amqp.Attach) {
	requests, replies := x.pair[0], x.pair[1]
	if a.Role != amqp.RoleSender || replies.isRefusal(a) {
		return
	}
	replies.receiveInCore("management replies", a, 1, func(reply []byte) {
		x.finish(finding{node: external.NodeOfReply(reply), idleness: external.IdlenessOfReply(reply)})
	})
	x.core.withConnLocked(x.conn, func(lc *lockedConn, _ *batch) { lc.eng.Prepare() })
	requests.putInService()
	x.core.sendOwn(requests.out, external.QueueRequest(x.address))
}

// Detached implements LinkOwner.
func (x *inspection) Detached(bool, *amqp.Error) { x.finish(noFinding) }

// Lost implements LinkOwner.
func (x *inspection) Lost(bool) { x.finish(noFinding) }

func (x *inspection) finish(found finding) {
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
			done(found)
		}
	}
	x.running--
	x.startWaiting()
}
