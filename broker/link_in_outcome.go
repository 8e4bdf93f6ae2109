package broker

import (
	"bytes"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// limitOutcomes maps the limit policies other than reject to their outcomes.
var limitOutcomes = [...]amqp.Raw{queue.Release: amqp.StateReleased, queue.Modify: stateFailed}

// refuseByPolicy refuses a message for n, which may be nil. At a limit, the queue's limit policy selects the outcome.
func (l *inLink) refuseByPolicy(k *core, n *node, id amqp.Serial, settled bool, e *amqp.Error) {
	if settled && n != nil {
		k.presettledLosses.add(k, n, e)
	}
	if l.detached {
		return
	}
	if n != nil && e.Condition == amqp.ErrCondResourceLimitExceeded && n.q.Definition.Refusal != queue.Reject {
		l.settleUnaccepted(k, id, settled, limitOutcomes[n.q.Definition.Refusal])
		return
	}
	l.reject(k, id, settled, e)
}

// presettledLosses are the presettled messages that queues have refused.
type presettledLosses struct {
	count   uint64
	nextLog int64 // on core.elapsed
}

// add counts such a message, and logs at most one a minute.
func (p *presettledLosses) add(k *core, n *node, why *amqp.Error) {
	p.count++
	if k.elapsed >= p.nextLog {
		p.nextLog = k.elapsed + 60_000
		k.opts.Logf("queue %q: a presettled message is lost: %s (%d lost so far at this broker)", n.q.Definition.Name, why.Description, p.count)
	}
}

// refuseUnroutable rejects a message of an anonymous link for which there is no queue, or detaches the link.
func (l *inLink) refuseUnroutable(k *core, id amqp.Serial, m queuelink.AnonymousMessage, refusal *amqp.Error) {
	if err, detach := l.rejections.RoutingError(refusal, m); detach {
		l.s.c.markDirty(k)
		l.e.BeginDetach(err)
		l.returnCredit(k, 1)
	} else {
		l.reject(k, id, m.Settled, err)
	}
}

// isReply reports whether a message is addressed to a dynamic or temporary node.
func isReply(k *core, payload []byte) bool {
	s, err := amqp.WalkMessage(payload, amqp.DepthProperties, true)
	if err != nil {
		return false
	}
	to, _, _ := s.To(payload)
	return bytes.HasPrefix(to, []byte(k.opts.Dynamic.Name)) || bytes.Contains(to, []byte(address.Temporary))
}

// reject rejects a message. It detaches a coordinator link whose source does not support that outcome (AMQP 1.0 part 4 §4.2, §4.3).
func (l *inLink) reject(k *core, id amqp.Serial, settled bool, e *amqp.Error) {
	if l.control && l.rejections == queuelink.RejectionsUnsupported && !l.detached {
		l.detachWithError(k, e)
		return
	}
	l.settleUnaccepted(k, id, settled, amqp.AppendRejected(nil, e))
}

// settleUnaccepted settles a message that the broker does not keep, and returns its credit. A presettled message is dropped without
// an outcome.
func (l *inLink) settleUnaccepted(k *core, id amqp.Serial, settled bool, outcome amqp.Raw) {
	if !settled {
		l.counts.Outcome(outcome, 1)
		l.s.settle(k, amqp.RoleReceiver, id, id, outcome)
	}
	l.returnCredit(k, 1)
}

// addAccept adds an outcome to the batch, and merges it with the previous one if their deliveries are consecutive.
func (b *batch) addAccept(a pendingAccept) {
	if i := len(b.accepts) - 1; i >= 0 {
		last := &b.accepts[i]
		if last.l == a.l && last.n == a.n && last.last+1 == a.first && len(last.state) == len(a.state) && (len(a.state) == 0 || &last.state[0] == &a.state[0]) {
			last.last = a.last
			return
		}
	}
	b.accepts = append(b.accepts, a)
}

// sendOrWithhold sends the outcome, unless flow control has stopped the queue. A sender with credit then waits for it until that
// credit is revoked. A sender that credit does not stop (an anonymous link, or a ByOutcome queue) waits until flow resumes.
func (a *pendingAccept) sendOrWithhold(k *core) {
	l, n := a.l, a.n
	stopped := n != nil && n.log == nil && !l.detached && n.mustStopSenders(k)
	if stopped && !n.flowStopped { // a wildcard subscription does not tell its topics
		n.updateFlow(k)
		n.schedule(k)
	}
	switch {
	case !stopped:
	case l.n == nil || n.q.Definition.ByOutcome:
		n.withhold(a)
		return
	case l.sender.Credit() > 0:
		l.withheld = append(l.withheld, *a)
		return
	}
	l.sendWithheld(k)
	a.send(k)
}

// sendWithheld sends the outcomes that flow control has delayed.
func (l *inLink) sendWithheld(k *core) {
	withheld := l.withheld
	l.withheld = nil
	for i := range withheld {
		withheld[i].send(k)
	}
}

// send settles the deliveries with a.state, unless they were presettled, and returns their credit.
func (a *pendingAccept) send(k *core) {
	if a.state != nil {
		a.l.counts.Outcome(a.state, uint64(a.last-a.first)+1)
		a.l.s.settle(k, amqp.RoleReceiver, a.first, a.last, a.state)
	}
	a.l.returnCredit(k, int64(a.last-a.first)+1)
}
