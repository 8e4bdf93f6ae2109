package broker

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// session is the broker's half of a session.
type session struct {
	c      *conn
	e      *amqp.Session
	out    amqp.Unsettled[delivery] // what the peer has and did not settle
	closed []*outLink               // that wait for the peer's window
	bridge *bridge                  // whose own it is; nil = the peer's

	// The credit of links that lead to no queue.
	budget queue.Budget
	free   map[*queue.Sender]*inLink
}

// delivery is a message that a consumer has.
type delivery struct {
	l          *outLink // nil = none
	seq        queue.Seq
	durable    bool
	rolledBack bool // a transaction had its outcome, and rolled back
	txn        *txn // that its outcome belongs to
}

// dispose tells the peer the outcome of deliveries, and settles them.
func (s *session) dispose(k *core, role amqp.Role, first, last amqp.Serial, state amqp.Raw) {
	if s.c.ended || s.e.Ended() {
		return
	}
	s.c.touch(k)
	s.e.Dispose(role, first, last, true, state)
}

// lose gives back what the links of a session had: first the transactions, then the consumers, all in one pass.
// orderly reports that the peer has ended it without an error.
func (s *session) lose(k *core, orderly bool) {
	// A router reports the failures of its clients by outcomes. When its connection ends, it is stopping or failing over.
	orderly = orderly || s.c.uplink
	var in []*inLink
	var out []*outLink
	s.e.Links(func(e *amqp.Link) {
		switch l := e.Owner.(type) {
		case *inLink:
			in = append(in, l)
		case *outLink:
			out = append(out, l)
		case closer:
			l.lose(k)
		}
	})
	for _, l := range in {
		l.lose(k)
		k.work++
		k.pause()
	}
	out = slices.DeleteFunc(out, func(l *outLink) bool { return l.gone })
	for _, l := range out {
		l.orderly = orderly
		l.leave(k)
	}
	for _, l := range out {
		l.giveBack(k)
		k.work++
		k.pause()
	}
}

// Disposition takes in what the peer says of deliveries. What it says as a sender is of no interest: a message is
// settled with its outcome.
func (e engine) Disposition(es *amqp.Session, d *amqp.Disposition) {
	if d.Role == amqp.RoleSender {
		return
	}
	k := e.core()
	s := es.Owner.(*session)
	if s.bridge != nil {
		s.bridge.answered(k, d.State)
		return
	}
	code, terminal := amqp.StateCode(d.State)
	terminal = terminal && code >= amqp.CodeAccepted && code <= amqp.CodeModified
	if code == amqp.CodeTransactionalState {
		s.enlist(k, d)
		return
	}
	if !terminal && !d.Settled {
		return // received: the message is on its way
	}
	first, last := amqp.Serial(d.First), amqp.Serial(d.Last.Or(d.First))
	said := d.State
	if !d.Settled {
		said = said.Clone() // for the answer
	}
	for {
		id, sent, ok := s.out.Next(first, last)
		if !ok {
			return
		}
		s.out.Take(id)
		outcome := said
		if !terminal {
			outcome = sent.l.outcome
		}
		sent.leaveTxn(taking{s, id})
		var answer *settle
		if !d.Settled {
			answer = &settle{s: s, id: id, state: outcome}
		}
		sent.l.unsettled--
		if answer != nil {
			sent.fetch(k, outcome)
		}
		sent.finish(k, outcome, answer)
		if id == last {
			return
		}
		if code == amqp.CodeAccepted || code == amqp.CodeRejected {
			k.pause()
		} else {
			sent.l.n.pauseReturning(k)
		}
		first = id + 1
	}
}

// fetch reads a message back that its outcome may make a dead letter, so that it moves in the batch that is answered for. Others
// have their turn meanwhile.
func (d *delivery) fetch(k *core, outcome amqp.Raw) {
	n := d.l.n
	if n.q.Definition.DeadLetterAddress == "" || d.l.consumer.Browse || k.whole {
		return
	}
	m, ok := n.q.Get(d.seq)
	code, _ := amqp.StateCode(outcome)
	most := n.q.Definition.MaxDeliveryAttempts
	dies := code == amqp.CodeRejected || code == amqp.CodeModified && most > 0 && m.DeliveryCount >= most-1
	if !ok || !dies || m.Payload != nil || m.Size == 0 {
		return
	}
	k.unlock()
	var payload []byte
	err := k.store.Read(n.q.ID, []queue.Seq{d.seq}, func(_ queue.Seq, read []byte) { payload = read })
	k.Broker.lock()
	if err != nil {
		k.fail(err)
		return
	}
	n.loaded(k, d.seq, payload)
}

// finish does to the message what its outcome says (AMQP 1.0 part 3 §3.4); the answer, if one is wanted, goes when that
// is sure.
func (d *delivery) finish(k *core, outcome amqp.Raw, answer *settle) {
	k.work++
	n := d.l.n
	d.l.counts.Outcome(outcome, 1)
	b := k.fast
	switch code, _ := amqp.StateCode(outcome); {
	case d.l.consumer.Browse:
	case code == amqp.CodeAccepted:
		b = n.remove(k, d.seq, d.durable, queue.Taken)
	case code == amqp.CodeReleased:
		b = d.requeue(k, &amqp.Modified{})
	case code == amqp.CodeRejected:
		b = k.batchOf(n, d.durable)
		d.discard(k, queue.DeadLettered)
	default:
		m, err := amqp.DecodeModified(outcome)
		if err != nil {
			m = amqp.Modified{DeliveryFailed: true}
		}
		b = d.requeue(k, &m)
	}
	if answer != nil {
		answer.state = outcome
		b.settles = append(b.settles, *answer)
	}
	n.touch(k)
}

func (d *delivery) discard(k *core, r queue.Reason) {
	if m, ok := d.l.n.q.Get(d.seq); ok {
		d.l.n.discard(k, d.seq, &m, r)
	}
}
