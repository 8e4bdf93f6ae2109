package standin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

const managementNode = "/management"

type link struct {
	*session
	node         *node
	handle       uint32
	count, limit uint32 // the delivery-count, and that at which the credit ends
	ended        bool

	// For a consumer.
	consumes, presettles, drain bool
	copies                      bool  // it browses, or subscribes to a topic
	position                    int   // of its latest copy
	least                       int32 // see the package's selector
	held                        map[uint32]*message
	timedOut                    map[uint32]bool // see Settings.Timeout

	// For a sender.
	manages, takesRejection bool
	first                   *amqp.Transfer // of an incomplete delivery
	payload                 []byte
}

func (s *session) attach(a *amqp.Attach) {
	l := &link{session: s, handle: a.Handle, consumes: a.Role == amqp.RoleReceiver, held: map[uint32]*message{}, timedOut: map[uint32]bool{}}
	s.links[a.Handle] = l
	answer := &amqp.Attach{Name: a.Name, Handle: a.Handle, Source: a.Source, Target: a.Target, SndSettleMode: a.SndSettleMode, RcvSettleMode: a.RcvSettleMode}
	var refusal *amqp.Error
	if l.consumes {
		answer.Role, answer.InitialDeliveryCount = amqp.RoleSender, amqp.Some[uint32](0)
		l.presettles = a.SndSettleMode.V == amqp.SndSettleModeSettled
		refusal = l.findNode(a.Source.Address.V, a.Source.Capabilities, a.Source.Durable.V)
		if refusal == nil {
			refusal = l.applySource(answer.Source)
		}
	} else {
		refusal = l.findNode(a.Target.Address.V, a.Target.Capabilities, a.Target.Durable.V)
		l.takesRejection = a.Source != nil && a.Source.Outcomes.HasSymbol("amqp:rejected:list")
		answer.Role, answer.MaxMessageSize = amqp.RoleReceiver, amqp.Some(l.node.MaxMessageSize)
		l.count, l.limit = a.InitialDeliveryCount.V, a.InitialDeliveryCount.V
	}
	switch {
	case refusal != nil:
		answer.Source, answer.Target = nil, nil
		defer l.detach(refusal)
	case l.consumes:
		l.node.consumers = append(l.node.consumers, l)
	default:
		l.node.senders = append(l.node.senders, l)
	}
	s.send(answer)
}

func (l *link) findNode(address string, capabilities amqp.Raw, durable uint32) (refusal *amqp.Error) {
	b, asksForQueue := l.broker, capabilities.HasSymbol("queue")
	l.manages = b.Product == RabbitMQ && address == managementNode
	switch {
	case b.nodes[address] != nil:
	case l.manages:
		b.nodes[address] = &node{}
	case b.CreatesTopics:
		b.node(address).Topic = !asksForQueue
	default:
		b.node(address).stats.Durable = durable > 0
	}
	l.node = b.node(address)
	l.node.stats.Attaches++
	return l.node.refusalOf(l.consumes, asksForQueue, b.CreatesTopics && capabilities.HasSymbol("topic"))
}

// applySource removes from the source what the link does not apply.
func (l *link) applySource(source *amqp.Source) (refusal *amqp.Error) {
	if l.node.IgnoresSource {
		source.Filter, source.DistributionMode = nil, ""
	}
	if l.node.DeniesBrowsers && source.DistributionMode == "copy" {
		return &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess}
	}
	l.copies = l.node.Topic || source.DistributionMode == "copy"
	if l.node.Topic {
		l.position = len(l.node.stats.Arrived)
	}
	_, selector, _ := queuelink.SplitFilters(source.Filter)
	_, err := fmt.Sscanf(selector, "n >= %d", &l.least)
	if selector != "" && err != nil {
		return &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: "invalid selector"}
	}
	return nil
}

func (l *link) detach(err *amqp.Error) {
	if !l.ended {
		l.send(&amqp.Detach{Handle: l.handle, Closed: true, Error: err})
		l.leave()
	}
}

func (l *link) leave() {
	n, isThis := l.node, func(other *link) bool { return other == l }
	if len(n.consumers) == 1 && n.consumers[0] == l && (!l.copies || l.broker.Product == RabbitMQ) {
		n.stats.Abandoned++
	}
	l.ended, n.senders, n.consumers = true, slices.DeleteFunc(n.senders, isThis), slices.DeleteFunc(n.consumers, isThis)
	for id := range l.held {
		l.settle(id, nil)
	}
}

func (l *link) credit() int { return max(0, int(int32(l.limit-l.count))) }

func (l *link) handleFlow(f *amqp.Flow) {
	if l.consumes {
		l.limit, l.drain = f.DeliveryCount.V+f.LinkCredit.V, f.Drain
	}
	switch {
	case !f.Echo || l.ended || l.node.IgnoresEcho:
	case l.node.StaleEchoes > 0:
		l.node.StaleEchoes--
		earlier := *l
		earlier.drain = true
		earlier.sendFlow()
	default:
		l.sendFlow()
	}
}

func (l *link) sendFlow() {
	l.send(&amqp.Flow{
		NextIncomingID: amqp.Some(l.nextIncoming), IncomingWindow: l.conn.broker.window(), NextOutgoingID: l.nextOutgoing, OutgoingWindow: wideWindow,
		Handle: amqp.Some(l.handle), DeliveryCount: amqp.Some(l.count), LinkCredit: amqp.Some(uint32(l.credit())), Drain: l.drain,
	})
}

func (l *link) handleTransfer(t *amqp.Transfer, payload []byte) {
	if l.ended {
		return
	}
	if l.first == nil {
		if l.credit() == 0 {
			l.broker.t.Errorf("broker %s: a transfer without credit", l.broker.Name)
		}
		l.first, l.payload, l.count = t, nil, l.count+1
	}
	l.payload = append(l.payload, payload...)
	if !t.More && !t.Aborted {
		l.receive(l.first.DeliveryID.V, l.first.Settled.V || t.Settled.V)
	}
	if !t.More || t.Aborted {
		l.first = nil
	}
}

func (l *link) receive(id uint32, settled bool) {
	m, err := amqp.DecodeMessage(l.payload)
	outcome := amqp.StateAccepted
	switch n := l.node; {
	case err != nil, n.MaxMessageSize > 0 && uint64(len(l.payload)) > n.MaxMessageSize:
		l.broker.t.Errorf("broker %s: a message of %d bytes is too long or invalid: %v", l.broker.Name, len(l.payload), err)
	case l.manages:
		for _, other := range l.links {
			if other.manages && other.consumes && other.credit() > 0 {
				other.deliver(&message{Message: l.broker.node(strings.TrimPrefix(m.Properties.To.V, "/queues/")).describe()})
			}
		}
	case n.Forbidden != "" && m.Body == n.Forbidden, n.NeedsOutcomes && !l.takesRejection:
		l.refuseMessage()
	case n.Outcome != nil:
		outcome = n.Outcome
	default:
		n.store(m)
	}
	confirm := func() {
		if !settled && !l.node.Mute && !l.ended {
			l.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: id, Settled: true, State: outcome})
		}
	}
	if l.node.Delay > 0 {
		time.AfterFunc(l.node.Delay, func() { l.broker.do(confirm) })
	} else {
		confirm()
	}
}

func (l *link) refuseMessage() {
	if !l.node.EndsSession {
		l.detach(ErrForbidden)
		return
	}
	l.session.end()
	l.write(amqp.AppendFrame(nil, amqp.FrameAMQP, l.channel, &amqp.End{Error: ErrForbidden}))
}

func (l *link) wants(m *message) bool {
	value, _ := m.ApplicationProperties.Get("n")
	n, _ := value.(int32)
	return m.position > l.position && n >= l.least && len(l.timedOut) == 0
}

func (l *link) deliver(m *message) {
	const overhead = 100 // of a transfer frame
	id, marked := l.nextDelivery, *m.Message
	l.nextDelivery++
	l.count++
	if !l.presettles && !l.copies {
		l.held[id] = m
	}
	if l.node.Lock > 0 {
		time.AfterFunc(l.node.Lock, func() { l.broker.do(func() { l.settle(id, nil) }) })
	}
	if l.node.Timeout > 0 {
		time.AfterFunc(l.node.Timeout, func() { l.broker.do(func() { l.timeOut(id) }) })
	}
	if m.returns > 0 {
		marked.Header = &amqp.Header{Durable: true, DeliveryCount: uint32(m.returns)}
	}
	t := &amqp.Transfer{Handle: l.handle, DeliveryID: amqp.Some(id), DeliveryTag: fmt.Append(nil, id), MessageFormat: amqp.Some[uint32](0), Settled: amqp.Some(l.presettles)}
	for payload := marked.Append(nil); len(payload) > 0; {
		size := min(len(payload), l.frameSize-overhead)
		t.More = size < len(payload)
		l.nextOutgoing++
		l.enqueue(amqp.AppendTransferFrame(nil, l.channel, t, payload[:size]))
		payload = payload[size:]
	}
}

func (l *link) timeOut(id uint32) {
	if l.held[id] != nil && !l.ended {
		l.settle(id, nil)
		l.timedOut[id] = true
		l.send(&amqp.Disposition{Role: amqp.RoleSender, First: id, State: amqp.StateReleased})
	}
}

func (l *link) settle(id uint32, outcome amqp.Raw) {
	delete(l.timedOut, id)
	if m := l.held[id]; m != nil {
		delete(l.held, id)
		l.node.settle(m, outcome)
	}
}
