package broker

import (
	"fmt"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// A txn is a transaction that was declared (AMQP 1.0 part 4). What belongs to it takes effect when it is discharged, as
// one batch.
type txn struct {
	id     string
	l      *inLink // to the coordinator; the transaction ends with it
	posts  []*post
	shares map[*node]*share
	taken  map[taking]taken
	size   int64 // octets charged to the connection
}

// A share is what a transaction has for one queue.
type share struct {
	count, size int64 // of its posts: messages, octets
	longest     uint32
	durable     bool // some of what is posted or taken is
	reserved    bool // the queue keeps room for them
}

// share notes that the transaction is about a message of n.
func (t *txn) share(n *node, durable bool) *share {
	s := t.shares[n]
	if s == nil {
		s = &share{}
		t.shares[n] = s
	}
	s.durable = s.durable || durable
	return s
}

// post is a message that is to be in its queue.
type post struct {
	n *node
	m queue.Message
}

// taking is a delivery to the peer; taken is what becomes of it.
type taking struct {
	s  *session
	id amqp.Serial
}

type taken struct {
	delivery
	outcome amqp.Raw
	settled bool // the peer has forgotten it
}

// Bounds of transactions.
const (
	maxTxns   = 1000 // open on a connection
	txnOctets = 512  // that one takes, or something in it, besides messages
)

const (
	errUnknownTxn amqp.Symbol = "amqp:transaction:unknown-id"
	errRollback   amqp.Symbol = "amqp:transaction:rollback"
)

func unknownTxn(id []byte) *amqp.Error {
	return &amqp.Error{Condition: errUnknownTxn, Description: fmt.Sprintf("there is no transaction %q on this connection", id)}
}

// command takes in a message to the coordinator: declare or discharge.
func (l *inLink) command(k *core, id amqp.Serial, settled bool, payload []byte) {
	m, err := amqp.DecodeMessage(payload)
	if err != nil {
		l.refuse(k, id, settled, asRefusal(err))
		return
	}
	d, _ := m.Body.(amqp.Described)
	fields, _ := d.Value.(amqp.List)
	switch d.Descriptor {
	case uint64(amqp.CodeDeclare), amqp.Symbol("amqp:declare:list"):
		l.declare(k, id, settled)
	case uint64(amqp.CodeDischarge), amqp.Symbol("amqp:discharge:list"):
		var name []byte
		if len(fields) > 0 {
			name, _ = fields[0].([]byte)
		}
		t := l.s.c.txns[string(name)]
		if t == nil || t.l != l {
			l.refuse(k, id, settled, unknownTxn(name))
			return
		}
		b, e := t.discharge(k, len(fields) > 1 && fields[1] == true)
		if e != nil {
			l.refuse(k, id, settled, e)
			return
		}
		b.accept(accept{l: l, first: id, last: id, state: amqp.StateAccepted})
	default:
		l.refuse(k, id, settled, &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: "the coordinator takes declare and discharge"})
	}
}

func (l *inLink) declare(k *core, id amqp.Serial, settled bool) {
	c := l.s.c
	if len(c.txns) >= maxTxns || !k.mayKeep(c, txnOctets) {
		l.refuse(k, id, settled, &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf("%d transactions are open on this connection", len(c.txns))})
		return
	}
	t := &txn{id: k.name("txn-"), l: l, taken: map[taking]taken{}, shares: map[*node]*share{}}
	t.charge(k, txnOctets)
	if c.txns == nil {
		c.txns = map[string]*txn{}
	}
	c.txns[t.id] = t
	k.open++
	l.s.dispose(k, amqp.RoleReceiver, id, id, amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeDeclared), Value: amqp.List{[]byte(t.id)}}))
	l.settled(k, 1)
}

func (t *txn) charge(k *core, n int64) {
	t.size += n
	t.l.s.c.charge(k, n)
}

// long reports whether the transaction is more work than others should wait for.
func (t *txn) long() bool { return len(t.posts)+len(t.taken) > portion }

// prepare returns what the transaction has taken, as it came, and of a long one room for its operations. Others have their turn
// meanwhile.
func (t *txn) prepare(k *core, fail bool) (deliveries []taking, room []queue.Op) {
	if t.long() && !k.whole {
		k.unlock()
		defer k.Broker.lock()
		if !fail {
			room = make([]queue.Op, 0, len(t.posts)+len(t.taken)+mostSent)
		}
	}
	return slices.SortedFunc(maps.Keys(t.taken), func(a, b taking) int { return int(a.id.Diff(b.id)) }), room
}

// discharge commits the transaction, or rolls it back. When its messages do not all fit, it is rolled back, and the error
// says why. The batch is where its answer belongs. A commit takes effect as a whole; of what is rolled back others may see a
// part before the rest.
func (t *txn) discharge(k *core, fail bool) (b *batch, err *amqp.Error) {
	delete(t.l.s.c.txns, t.id)
	k.open--
	t.charge(k, -t.size)
	deliveries, room := t.prepare(k, fail)
	if !fail {
		for _, d := range t.taken {
			k.work++
			k.pause()
			d.fetch(k, d.outcome)
		}
	}
	for n, s := range t.shares {
		if e := k.errBacklog(n); !fail && s.count > 0 && e != nil {
			fail, err, e.Condition = true, e, errRollback
		}
		if !fail && n.role.Elsewhere() {
			fail, err = true, &amqp.Error{Condition: errRollback, Description: fmt.Sprintf("the queue %q is at another site", n.q.Definition.Name)}
		}
	}
	switch {
	case fail:
	case t.long() && len(k.logs) == 0 && t.fits(): // the events of a batch are made at once, before a bridge can ask for anything
		return t.commitInTurns(k, deliveries, room), nil
	default:
		b = t.batch(k)
		if err = t.propose(k, b); err == nil {
			for _, at := range deliveries {
				t.finish(k, at, false)
			}
			return b, nil
		}
	}
	for _, at := range deliveries {
		k.work++
		k.pause()
		t.finish(k, at, true)
	}
	return k.fast, err
}

// fits reports whether there is room for all posts, even if none of them is a duplicate.
func (t *txn) fits() bool {
	for n, s := range t.shares {
		if s.count > 0 && n.q.Fits(s.count, s.size, s.longest) != queue.OK {
			return false
		}
	}
	return true
}

// propose proposes all posts, or none.
func (t *txn) propose(k *core, b *batch) *amqp.Error {
	start := len(b.ops)
	for _, p := range t.posts {
		var v queue.Verdict
		if b.ops, v = p.n.q.Propose(b.ops, &p.m); v != queue.OK && v != queue.Duplicate {
			k.state.Withdraw(b.ops[start:])
			b.ops = b.ops[:start]
			err := errFull(p.n, v)
			err.Condition = errRollback
			return err
		}
		p.n.touch(k)
	}
	return nil
}

// commitInTurns commits a transaction that fits, and lets others have their turn meanwhile. It is a whole all the same: its
// queues keep room for it and give their consumers nothing, and the store gets it in one batch, with what others add to that.
func (t *txn) commitInTurns(k *core, deliveries []taking, room []queue.Op) *batch {
	if b := t.batch(k); b == k.slow {
		b.ops = append(room, b.ops...)
		k.gathering++
		defer func() { k.gathering-- }()
	}
	for n, s := range t.shares {
		defer n.suspend(k)()
		if s.reserved = !n.q.Definition.Ring; s.reserved {
			n.q.Reserve(s.count, s.size)
		}
	}
	for _, p := range t.posts {
		k.work++
		k.pause()
		q, b := p.n.q, k.batchOf(p.n, p.m.Durable)
		if t.shares[p.n].reserved {
			q.Reserve(-1, -int64(p.m.Size))
		}
		var v queue.Verdict
		switch b.ops, v = q.Propose(b.ops, &p.m); v {
		case queue.FullCount, queue.FullSize: // the limit was lowered since, too late
			b.ops = q.Place(b.ops, q.Next(), &p.m)
		case queue.Duplicate:
			b.ops = q.Flow(b.ops)
		}
	}
	for _, at := range deliveries {
		k.pause()
		t.finish(k, at, false)
	}
	return t.batch(k)
}

// finish gives a delivery the outcome that it has in the transaction, or with fail takes that back.
func (t *txn) finish(k *core, at taking, fail bool) {
	d := t.taken[at]
	if !d.settled {
		if fail && !d.l.gone { // the peer has it still, and says again what becomes of it
			d.txn = nil
			at.s.out.Put(at.id, d.delivery)
			return
		}
		at.s.out.Take(at.id)
		if !d.l.gone {
			d.l.unsettled--
		}
	}
	if fail {
		d.finish(k, stateFailed, nil)
	} else if d.settled || d.l.gone {
		d.finish(k, d.outcome, nil)
	} else {
		d.finish(k, d.outcome, &settle{s: at.s, id: at.id})
	}
}

// batch is the one for all that the transaction is about.
func (t *txn) batch(k *core) *batch {
	for n, s := range t.shares {
		if k.batchOf(n, s.durable) == k.slow {
			for n := range t.shares {
				k.join(n)
			}
			return k.slow
		}
	}
	return k.fast
}

// post makes a message part of a transaction.
func (l *inLink) post(k *core, n *node, id amqp.Serial, settled bool, state amqp.Raw, payload []byte, own bool) *amqp.Error {
	name, _ := transactional(state)
	t := l.s.c.txns[string(name)]
	if t == nil {
		return unknownTxn(name)
	}
	var m queue.Message
	if err := read(&m, payload, own, k.now, n.q.Definition.DuplicateWindow > 0); err != nil {
		return asRefusal(err)
	}
	m.Format, m.Durable = l.format, m.Durable || k.keepsAll(n)
	if e := k.errStorage(n, &m); e != nil {
		return e
	}
	if n.q.Room() == 0 {
		return errFull(n, queue.FullCount)
	}
	if d, s := n.q.Definition, n.q.Stats(); d.MaxSize > 0 && !d.Ring && s.Size+int64(m.Size) > d.MaxSize {
		return errFull(n, queue.FullSize)
	}
	if !k.mayKeep(l.s.c, int64(m.Size)+txnOctets) {
		return errMemory
	}
	t.charge(k, int64(m.Size)+txnOctets)
	t.posts = append(t.posts, &post{n, m})
	s := t.share(n, m.Durable)
	s.count, s.size, s.longest = s.count+1, s.size+int64(m.Size), max(s.longest, m.Size)
	a := accept{l: l, n: n, first: id, last: id}
	if !settled {
		a.state = transactionalState(name, amqp.StateAccepted)
	}
	a.answer(k)
	return nil
}

// enlist makes the outcomes of deliveries part of a transaction.
func (s *session) enlist(k *core, p *amqp.Disposition) {
	name, outcome := transactional(p.State)
	t := s.c.txns[string(name)]
	first, last := amqp.Serial(p.First), amqp.Serial(p.Last.Or(p.First))
	outcome = outcome.Clone()
	for {
		k.work++
		k.pause()
		id, d, ok := s.out.Next(first, last)
		if !ok {
			return
		}
		if t == nil { // nothing but the detach of the link can tell (part 4 §4.4.4.2)
			d.l.end(k, unknownTxn(name))
			return
		}
		if d.txn != nil {
			delete(d.txn.taken, taking{s, id})
		}
		if !k.mayKeep(s.c, txnOctets) {
			d.l.end(k, errMemory)
			return
		}
		t.charge(k, txnOctets)
		t.share(d.l.n, d.durable)
		d.txn = t
		out := outcome
		if out == nil {
			out = d.l.outcome
		}
		t.taken[taking{s, id}] = taken{d, out, p.Settled}
		if p.Settled {
			s.out.Take(id)
			d.l.unsettled--
		} else {
			s.out.Put(id, d)
		}
		if id == last {
			return
		}
		first = id + 1
	}
}

// transactional returns the id and the outcome of a transactional state.
func transactional(state amqp.Raw) (id []byte, outcome amqp.Raw) {
	v, err := state.Value()
	if err != nil {
		return nil, nil
	}
	d, _ := v.(amqp.Described)
	fields, _ := d.Value.(amqp.List)
	if len(fields) > 0 {
		id, _ = fields[0].([]byte)
	}
	if len(fields) > 1 && fields[1] != nil {
		outcome = amqp.AppendValue(nil, fields[1])
	}
	return id, outcome
}

func transactionalState(id []byte, outcome amqp.Raw) amqp.Raw {
	return amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeTransactionalState), Value: amqp.List{id, outcome}})
}
