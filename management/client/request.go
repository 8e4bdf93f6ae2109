package client

import (
	"context"
	"strconv"

	"qdrouter/amqp"
)

// start sends a request to the agent. It fails if the link gets no credit in time, or if the agent's
// router does not exist. The Pending fails if the request is rejected or released, or if a step times out.
func (l *agentLinks) start(ctx context.Context, r Request) (Pending[Reply], error) {
	w, number := l.conn.wire, l.conn.requests.Add(1)
	id := strconv.FormatUint(number, 10)
	if len(l.awaited) == 0 { // otherwise the requests in flight may hold all the credit
		if err := l.checkRouterExists(ctx); err != nil {
			return nil, err
		}
	}
	if len(l.awaited) > l.extraCredit { // replies are presettled, so a router may drop those that lack credit
		l.extraCredit++
		w.update(func() { l.receiver.link.Grant(1) })
	}
	var outcome amqp.Raw
	o := &outgoing{rest: r.encode(id, l.receiver.address), delivery: amqp.OutDelivery{Tag: number}, settle: func(got amqp.Raw) { outcome = got }}
	if err := l.awaitSender(ctx, o, func() bool { return w.transmit(l.sender, o) }); err != nil {
		return nil, err
	}
	l.awaited[id] = nil
	return func(ctx context.Context) (Reply, error) {
		defer delete(l.awaited, id)
		if err := l.awaitSender(ctx, o, func() bool { return outcome != nil }); err != nil {
			return Reply{}, err
		}
		if err := refusalOfRequest(outcome); err != nil {
			return Reply{}, err
		}
		return l.awaitReply(ctx, id)
	}, nil
}

// awaitSender waits, as one step, until ready returns true. If that fails, it abandons the request o.
func (l *agentLinks) awaitSender(ctx context.Context, o *outgoing, ready func() bool) error {
	w, name := l.conn.wire, l.sender.link.Name
	return l.conn.runStep(ctx, "Sending on sender "+name, func(ctx context.Context) error {
		err := w.await(ctx, l.sender, ready)
		if err != nil {
			w.update(func() { w.abandon(l.sender, o) })
		}
		return wrapDetach(err, "sender %s to %s", name, l.address)
	})
}

// refusalOfRequest returns the error for a request's outcome, or nil if a reply may follow.
func refusalOfRequest(outcome amqp.Raw) error {
	switch code, _ := amqp.StateCode(outcome); code {
	case amqp.CodeRejected:
		if reason, _ := amqp.DecodeRejected(outcome); reason != nil {
			return Failf(classSendFailed, "REJECTED: %s", formatCondition(reason))
		}
		return Failf(classSendFailed, "REJECTED")
	case amqp.CodeReleased:
		return Failf(classSendFailed, "RELEASED")
	}
	return nil
}

// awaitReply waits for the reply with a correlation id. It keeps the replies to the other requests
// in flight, which may arrive first, and discards those to abandoned requests.
func (l *agentLinks) awaitReply(ctx context.Context, id string) (Reply, error) {
	err := l.conn.runStep(ctx, "Waiting for response", func(ctx context.Context) error {
		for l.awaited[id] == nil {
			message, err := l.conn.wire.receive(ctx, l.receiver)
			if err != nil {
				return wrapDetach(err, "receiver %s from %s", l.receiver.link.Name, l.receiver.address)
			}
			reply, correlation, err := decodeReply(message)
			if err != nil {
				return Failf(classBadValue, "reply: %w", err)
			}
			if _, isAwaited := l.awaited[correlation]; isAwaited {
				l.awaited[correlation] = &reply
			}
		}
		return nil
	})
	if err != nil {
		return Reply{}, err
	}
	return *l.awaited[id], nil
}
