package router

import (
	"bytes"
	"fmt"
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A commit at an external broker is whole or fails (RT L42). Work on a routed link that shares the coordinator's connection stays in order with
// the commit; see routed_commit.go. This file watches the outcomes of all work, at each router on the way to the coordinator.

const secondBroker = "a transaction can use only the broker to which $coordinator is routed, and only through that connection"

var rejectSecondBroker = rejection(queuelink.UnknownID, secondBroker)

// externalTransactions are the open transactions that external coordinators have declared for a connection.
type externalTransactions struct {
	open map[uint64]*externalTransaction // see hashID
	work map[sendID]*externalTransaction
}

type externalTransaction struct {
	id          string
	coordinator *linkPair
	ambiguous   bool                   // the broker of another tenant has declared the same id
	sends       map[sendID]watchedSend // those without an outcome
	awaited     int                    // the number of those for which the commit waits
}

type watchedSend struct {
	awaited bool
	apart   bool // it is routed on another connection than the commit, so no later router can fail the commit for it
}

// A sendID names an incoming delivery, also after its link has ended.
type sendID struct {
	sess *session
	id   amqp.Serial
}

// A heldCommand is a commit that waits for outcomes, or a later message to its coordinator.
type heldCommand struct {
	message
	request *queuelink.Request
}

// maxExternalTransactions bounds the open transactions of a connection, which may be a router's.
const maxExternalTransactions = 1 << 16

// noteDeclared records the transaction with which a coordinator has answered d. d may be nil.
func (c *lockedConn) noteDeclared(d *delivery, id string) {
	if d == nil || d.in.pair == nil || !d.in.pair.toCoordinator {
		return
	}
	all := &c.ensureTransactions().external
	if t := all.open[hashID(id)]; t != nil && t.coordinator.out.conn != d.in.pair.out.conn {
		t.ambiguous = true
		return
	}
	c.transactions.foreign.take(id) // some brokers reuse their ids
	all.forget(hashID(id))
	if all.open == nil {
		all.open, all.work = map[uint64]*externalTransaction{}, map[sendID]*externalTransaction{}
	}
	if len(all.open) >= maxExternalTransactions {
		c.failForeign(id, "the connection has too many open transactions")
		return
	}
	all.open[hashID(id)] = &externalTransaction{id: id, coordinator: d.in.pair}
}

func (all *externalTransactions) forget(key uint64) {
	if t := all.open[key]; t != nil {
		for send := range t.sends {
			delete(all.work, send)
		}
		delete(all.open, key)
	}
}

// forgetDeclared forgets the transactions and held commands of a link that has ended. Its coordinator rolls them back.
func (c *lockedConn) forgetDeclared(in *inLink) {
	if in.pair == nil || !in.pair.toCoordinator || c.transactions == nil {
		return
	}
	for _, h := range in.pair.heldCommands {
		c.account.Charge(-len(h.payload))
	}
	in.pair.heldCommands = nil
	for key, t := range c.transactions.external.open {
		if t.coordinator == in.pair {
			c.transactions.external.forget(key)
		}
	}
}

// externalOf returns the open external transaction that a state names, or nil.
func (c *lockedConn) externalOf(state amqp.Raw) *externalTransaction {
	if c.transactions == nil || len(c.transactions.external.open) == 0 || !isTransactional(state) {
		return nil
	}
	id, _ := queuelink.ParseState(state)
	return c.transactions.external.open[hashID(id)]
}

// excludes reports whether a link that the router has attached cannot end at the coordinator's connection. Two paths through other routers
// may meet again. t may be nil.
func (t *externalTransaction) excludes(far *link) bool {
	return t != nil && !t.ambiguous && far.conn != t.coordinator.out.conn && (far.external || t.coordinator.out.external)
}

// routedLink returns the far half of the routed link that carries a message, or nil.
func (m *message) routedLink() *outLink {
	if m.in.pair != nil {
		return m.in.pair.out
	}
	return m.routed
}

// admitExternalWork refuses transactional work on a routed link that leads away from its coordinator. Work whose outcome the commit awaits
// travels unsettled.
func (c *lockedConn) admitExternalWork(m *message) {
	switch t, out := c.externalOf(m.state), m.routedLink(); {
	case t == nil || m.refusal != nil || m.via != nil:
	case out != nil && t.excludes(&out.link):
		m.refusal = rejectSecondBroker
	case m.settled && m.awaitedBy(t):
		m.settled = false
	}
}

// awaitedBy reports whether the discharge of t must wait for the message's outcome. An ordinary consumer may settle only after the commit, and
// a router's orphans get no outcome.
func (m *message) awaitedBy(t *externalTransaction) bool {
	if out := m.routedLink(); out != nil {
		return out.pair.anonymous || out.conn != t.coordinator.out.conn
	}
	return m.in.conn.servesClients() && m.leadsToBroker()
}

// isAwaited reports whether a discharge needs a delivery's outcome. Its sender's settlement is then ignored.
func (c *lockedConn) isAwaited(d *delivery) bool {
	if c.transactions == nil {
		return false
	}
	send := sendID{d.in.sess, d.id}
	t := c.transactions.external.work[send]
	return t != nil && t.sends[send].awaited
}

// refusesAcknowledgement reports whether a transactional state would go to a second broker. It then fails the transaction, or detaches the
// consumer if the coordinator's link does not pass this router.
func (c *lockedConn) refusesAcknowledgement(st *deliveryCopy, state amqp.Raw, b *batch) bool {
	in, out := st.d.in, st.out
	if in == nil || st.terminal || (!in.external && out.pair == nil) {
		return false
	}
	switch t := c.externalOf(state); {
	case t.excludes(&in.link):
		c.failForeign(t.id, secondBroker)
	case !in.lacksCoordinator(state):
		return false
	case out.pair != nil:
		err := &amqp.Error{Condition: queuelink.UnknownID, Description: secondBroker}
		b.postOutLinkEnd(event{kind: eventCall, link: &out.link, call: func(r *core) { r.detachReceiver(out, err) }})
	}
	return true
}

// trackExternalWork fails the external transaction, if any, of a message without a destination, and otherwise watches for its outcome.
// A multicast needs no subscriber.
func (c *connReader) trackExternalWork(m *message, legs []leg) {
	if !c.routesCoordinator.Load() || m.via != nil {
		return
	}
	if m.routedLink() == nil && m.refusal == nil && m.isVolatile() && !isDynamicAddress([]byte(m.address())) && !m.leadsToBroker() {
		return
	}
	s := c.lock()
	defer s.unlock()
	switch t := s.externalOf(m.state); {
	case t == nil:
	case len(legs) == 0:
		s.failForeign(t.id, failureOfSend(m.routingFailure().outcome))
	case m.d != nil:
		if t.sends == nil {
			t.sends = map[sendID]watchedSend{}
		}
		send, awaited, out := sendID{m.in.sess, m.id}, m.awaitedBy(t), m.routedLink()
		s.transactions.external.work[send], t.sends[send] = t, watchedSend{awaited, out != nil && out.conn != t.coordinator.out.conn}
		t.awaited += oneIf(awaited)
	}
}

// leadsToBroker reports whether a message that is not link-routed goes to a waypoint or to an autolink.
func (m *message) leadsToBroker() bool {
	c := m.in.conn
	name := address.NameOf(m.address())
	if m.in.anonymous {
		name = c.remote.Load().tenant.Qualify(name)
	}
	return c.r.isWaypoint(name.String()) || (m.fwd != nil && slices.ContainsFunc(m.fwd.outs.appendTo(nil), func(out *outLink) bool { return out.external }))
}

func failureOfSend(outcome amqp.Raw) string {
	if e, _ := amqp.DecodeRejected(outcome); e != nil {
		return fmt.Sprint("a message of the transaction was refused: ", e)
	}
	return "a message of the transaction has not reached its destination"
}

// noteExternalOutcome ends the watched work that r answers. With a transactional state, the broker has decided about it.
func (c *lockedConn) noteExternalOutcome(r *inDisposition, b *batch) {
	if len(c.transactions.external.work) == 0 {
		return
	}
	failure := ""
	switch code, _ := amqp.StateCode(r.state); {
	case code == amqp.CodeAccepted || code == amqp.CodeTransactionalState:
	case isTerminal(code):
		failure = failureOfSend(r.state)
	case !r.settled:
		return
	}
	for id := r.first; id != r.last+1; id++ {
		send := sendID{r.sess, id}
		if t := c.transactions.external.work[send]; t != nil && r.state == nil && t.sends[send].apart {
			c.failForeign(t.id, secondBroker)
		}
		c.endExternalWork(r.sess, id, failure, b)
	}
}

// endExternalWork stops watching a delivery, and fails its transaction unless failure is "".
func (c *lockedConn) endExternalWork(sess *session, id amqp.Serial, failure string, b *batch) {
	send := sendID{sess, id}
	if c.transactions == nil || c.transactions.external.work[send] == nil {
		return
	}
	t := c.transactions.external.work[send]
	t.awaited -= oneIf(t.sends[send].awaited)
	delete(t.sends, send)
	delete(c.transactions.external.work, send)
	if failure != "" {
		c.failForeign(t.id, failure)
	}
	p := t.coordinator
	for len(p.heldCommands) > 0 && !c.awaitsOutcomes(p.heldCommands[0].request) {
		h := p.heldCommands[0]
		p.heldCommands[0], p.heldCommands = nil, p.heldCommands[1:]
		c.account.Charge(-len(h.payload))
		c.vetoCommit(&h.message, h.request, b)
		c.r.sendCopy(&leg{m: &h.message, out: p.out}, nil, nil, b)
	}
}

// awaitsOutcomes reports whether a request discharges a transaction whose work is in flight. A rollback waits too, because a broker may store
// a message whose transaction has ended.
func (c *lockedConn) awaitsOutcomes(request *queuelink.Request) bool {
	if request == nil || request.Declare || c.transactions == nil {
		return false
	}
	t := c.transactions.external.open[hashID(request.ID)]
	return t != nil && t.awaited > 0
}

// holdCommand reports whether a message to an external coordinator must wait, and then keeps it. Otherwise it applies vetoCommit.
func (c *connReader) holdCommand(m *message) bool {
	if m.refusal != nil {
		return false
	}
	p, request := m.in.pair, parseCommand(m.payload)
	s := c.lock()
	defer s.unlock()
	if len(p.heldCommands) == 0 && !s.awaitsOutcomes(request) {
		s.vetoCommit(m, request, c.b)
		return false
	}
	h := &heldCommand{*m, request}
	h.payload, h.tag, h.owned, h.span = bytes.Clone(m.payload), bytes.Clone(m.tag), true, nil
	p.heldCommands = append(p.heldCommands, h)
	s.account.Charge(len(h.payload))
	return true
}
