package broker

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/broker/replica"
)

// A journalist is what a node has besides its queue when that is a log: what it still has to say of queues that a bridge has
// asked for.
type journalist struct {
	scans   []scan
	loading bool
	parts   []queue.Seq // the events of scans that the bridge has not settled
	lingers bool        // see linger
}

// linger is how long events are gathered for a bridge that has just had all there were. One by one, each would cost a write to the
// socket, a commit at the other site, an answer and a commit here: more than its messages do. One that comes alone goes at once, and
// so does a backlog.
const linger = 5 * time.Millisecond

// dispatchEvents is dispatch for a log.
func (n *node) dispatchEvents(k *core) {
	g, before := n.log, n.q.Stats()
	if most := n.q.Definition.MaxSize; g.lingers && len(g.scans) == 0 && (most == 0 || before.Size < most/16) {
		return
	}
	n.dispatch(k)
	backlog := len(n.hungry) == 0 || n.loading || n.unfinished
	if g.lingers || backlog || n.q.Stats().Acquires == before.Acquires {
		return
	}
	g.lingers = true
	b := k.Broker
	time.AfterFunc(linger, func() {
		k := b.lock()
		defer k.unlock()
		if g.lingers = false; !k.closed {
			n.touch(k)
		}
	})
}

// A scan is how far the contents of a queue are in the log.
type scan struct {
	name string
	at   queue.Seq
	told int // events
}

// Bounds of scans: events of theirs that may wait for the bridge, and octets of messages in one.
const (
	scanAhead = 20
	scanPart  = 64 << 10
)

// tells reports whether what happens to a queue is told to other sites.
func (k *core) tells(q *queue.Queue) bool {
	d := q.Definition
	return len(k.logs) > 0 && d.Events != queue.NoEvents && (d.Role == queue.Live || d.Role == queue.Former)
}

// record puts what a batch does to queues with copies into the logs, with the batch.
func (k *core) record(b *batch) {
	if len(k.logs) > 0 {
		k.recorder.Record(&k.state, b.ops)
		k.write(b)
	}
}

// write puts what was recorded into the logs.
func (k *core) write(b *batch) { k.writeTo(b, k.logs) }

func (k *core) writeTo(b *batch, logs []*node) {
	parts := k.recorder.Take()
	for i, records := range parts {
		for _, n := range logs {
			q := n.q
			e := replica.Event{Seq: q.Next(), Made: k.now, Origin: q.Definition.Feed.Origin, Run: k.run, More: i < len(parts)-1, Records: records}
			m := b.message()
			*m = queue.Message{Payload: eventMessage(&e), Priority: 4, Durable: true, Arrived: k.now}
			m.Size = uint32(len(m.Payload))
			v := queue.FullSize
			if q.Definition.Ring {
				b.ops, v = q.Propose(b.ops, m)
			}
			if v != queue.OK {
				b.ops = q.Place(b.ops, q.Next(), m)
			}
			if k.store != nil {
				k.join(n)
			}
			n.touch(k)
		}
	}
}

// eventMessage is the message that an event goes as: a durable one, whose body are its octets.
func eventMessage(e *replica.Event) []byte {
	header := amqp.Header{Durable: true}
	b := header.Append(make([]byte, 0, len(e.Records)+len(e.Origin)+64))
	b = append(b, 0, 0x53, amqp.CodeData, 0xb0, 0, 0, 0, 0)
	at := len(b)
	b = e.Append(b)
	binary.BigEndian.PutUint32(b[at-4:], uint32(len(b)-at))
	return b
}

// batchOfLog is the batch in which something is written to the logs that nothing else goes with.
func (k *core) batchOfLog() *batch {
	if k.store != nil {
		return k.slow
	}
	return k.fast
}

// blocked reports whether the senders of a queue have to wait for a bridge that is too far behind.
func (k *core) blocked(n *node) bool {
	if !k.tells(n.q) {
		return false
	}
	for _, l := range k.logs {
		if l.stopped {
			return true
		}
	}
	return false
}

// errBacklog is why a queue takes no message, even of a sender that had credit before it was blocked; nil = the logs have room.
func (k *core) errBacklog(n *node) *amqp.Error {
	for _, l := range k.logs {
		if d := l.q.Definition; l.q.Full(1) && k.tells(n.q) {
			return errLimit(n, "backlog", fmt.Sprintf("the other site is too far behind: the replicationSource %q may have %d octets", d.Name, d.MaxSize))
		}
	}
	return nil
}

// tellSources has the queues looked after that wait for a log, or do no more.
func (k *core) tellSources() {
	for _, n := range k.nodes {
		if k.tells(n.q) {
			n.touch(k)
		}
	}
}

// heed carries out a bridge's request.
func (l *inLink) heed(k *core, n *node, id amqp.Serial, settled, transactional bool, payload []byte) *amqp.Error {
	peer := l.logPeer
	if peer == nil { // an anonymous sender
		peer = l.s.c.logPeer(nil)
	}
	if e := peer.authorize(n); e != nil {
		return e
	}
	r, err := parseRequest(payload)
	if err == nil && transactional {
		err = errors.New("a request cannot be part of a transaction")
	}
	if err != nil {
		return errRequest(n.q.Definition.Name, err)
	}
	if len(r.Take) > 0 {
		if e := peer.mayTakeOver(k, n); e != nil {
			return e
		}
	}
	if d := n.q.Definition; r.Origin == d.Feed.Origin && r.Had > n.q.Last() {
		k.opts.Logf("replicationSource %s begins anew: the other site has had events that it does not know of", d.Name)
		k.redefine(n.q, func(d *queue.Definition) { d.Feed.Origin = rand.Text() })
		r.Define = true
	}
	if r.Hello && r.Origin != "" && (r.Origin != n.q.Definition.Feed.Origin || (r.Had < n.q.Last() && n.q.Stats().Count == 0)) {
		r.Define = true // one of the sites was restored; the bridge detects the gap only when it gets an event
	}
	if r.Sync { // those that have hardly begun would say all twice
		n.log.scans = slices.DeleteFunc(n.log.scans, func(s scan) bool { return s.told <= 3*scanAhead })
	}
	if r.Define || r.Sync {
		n.describe(k, k.state.All(), r.Sync)
	}
	n.reportUnreplicated(k, r.Replicas)
	for _, name := range r.Take {
		switch t := k.nodes[name]; {
		case t == nil || t.q.Definition.Events != queue.AllEvents || t.q.Succeeds(r.Next[name]):
		case t.q.Definition.Role == queue.Former: // its copy may have heard that before it asked
			k.operate(t, true, func(ops []queue.Op) []queue.Op { return t.q.SetRole(ops, queue.Former) })
		default:
			t.giveUp(k, fmt.Sprintf("%v, through replicationSource %s", peer.Origin, n.q.Definition.Name))
		}
	}
	b := k.batchOf(n, true)
	a := accept{l: l, first: id, last: id, state: amqp.StateAccepted}
	if settled {
		a.state = nil
	}
	b.accept(a)
	n.touch(k)
	return nil
}

// describe has a log say what queues are, and with contents what they have.
func (n *node) describe(k *core, queues []*queue.Queue, contents bool) {
	for _, q := range queues {
		if k.tells(q) {
			k.recorder.Define(q, contents)
			if contents {
				n.log.scans = append(n.log.scans, scan{name: q.Definition.Name})
			}
		}
	}
	k.write(k.batchOfLog())
}

// reportUnreplicated tells a log's bridge which of its replicas are no longer updated.
func (n *node) reportUnreplicated(k *core, replicas []string) {
	for _, name := range replicas {
		if t := k.nodes[name]; name != "" && name[0] != 0 && (t == nil || t.q.Definition.Events == queue.NoEvents) {
			k.recorder.NotReplicated(name)
		}
	}
	k.writeTo(k.batchOfLog(), []*node{n})
}

// announceEvents tells the other sites that an update has turned a queue's replication on or off.
func (n *node) announceEvents(k *core, was queue.Events) {
	switch d := n.q.Definition; {
	case len(k.logs) == 0 || d.Events == was:
	case d.Events == queue.AllEvents:
		k.logs[0].describe(k, []*queue.Queue{n.q}, true) // it may have a replica from earlier; all logs get this
	case d.Events == queue.NoEvents && was == queue.AllEvents && d.Role == queue.Live:
		k.opts.Logf("queue %q is no longer replicated: its replicas become stale", d.Name)
		k.recorder.Define(n.q, false)
		k.write(k.batchOfLog())
	}
}

// giveUp has a copy elsewhere take the place of the queue, as soon as what is under way to and from its clients has come to its
// end: so none of it comes twice.
func (n *node) giveUp(k *core, requester string) {
	if n.q.Definition.Role == queue.Live && n.leaves == 0 {
		k.opts.Logf("queue %q: handing it over to another site, at the request of %s", n.q.Definition.Name, requester)
		n.leaves = k.elapsed + leavePatience
		k.leaving = append(k.leaving, n)
		n.touch(k)
	}
}

// leavePatience is how many milliseconds clients have to settle what they have of a queue that leaves.
const leavePatience = 5000

// mayLeave gives queues up when nothing is under way any more, or it takes too long. All that leave do so together:
// one may have the dead letters of another.
func (k *core) mayLeave() {
	busy := func(n *node) bool {
		return (n.q.Stats().Acquired > 0 || n.pending > 0 || n.budget.Reserved() > 0) && k.elapsed < n.leaves
	}
	if i := slices.IndexFunc(k.leaving, busy); i >= 0 {
		k.leaving[0], k.leaving[i] = k.leaving[i], k.leaving[0] // the others find it at once
		return
	}
	for _, n := range k.leaving {
		if !n.dead(k) && !n.q.Gone() {
			n.leave(k)
		}
	}
	k.leaving = nil
}

func (n *node) leave(k *core) {
	n.acceptWithheld(k)
	n.leaves = 0
	k.opts.Logf("queue %q: the handover is complete; clients are refused here", n.q.Definition.Name)
	k.operate(n, true, func(ops []queue.Op) []queue.Op { return n.q.SetRole(ops, queue.Former) })
}

// scan puts more of what queues have into the log, while the bridge keeps up. It never takes so much of a log that others have no
// room there.
func (n *node) scan(k *core) {
	part, room := scanPart, int64(math.MaxInt64)
	if most := n.q.Definition.MaxSize; most > 0 {
		part, room = int(min(scanPart, most/16)), most/4
	}
	for g := n.log; len(g.scans) > 0 && !g.loading; {
		g.parts = slices.DeleteFunc(g.parts, n.q.Leaving)
		waiting := 0 // octets
		for _, seq := range g.parts {
			m, _ := n.q.Get(seq)
			waiting += int(m.Size)
		}
		if len(g.parts) >= scanAhead || waiting > scanAhead*scanPart || n.q.Stats().Size > room {
			return
		}
		s := &g.scans[0]
		of := k.nodes[s.name]
		if of == nil || !k.tells(of.q) {
			g.scans = g.scans[1:]
			continue
		}
		q, size, to := of.q, 0, of.q.Next()
		var seqs, missing []queue.Seq
		var messages []queue.Message
		for seq, ok := q.From(s.at); ok; seq, ok = q.From(seq + 1) {
			if size >= part {
				to = seq
				break
			}
			if q.Leaving(seq) {
				continue // the copy is told of that before or after this, and needs to know no more
			}
			m, _ := q.Get(seq)
			if m.Payload == nil && m.Size > 0 {
				missing = append(missing, seq)
			}
			size += int(m.Size)
			seqs, messages = append(seqs, seq), append(messages, m)
		}
		if len(missing) > 0 {
			g.loading = true
			of.read(k, missing, of.loaded, func() { g.loading = false; n.touch(k) })
			return
		}
		k.recorder.Contents(q, s.at, to, seqs, messages)
		k.write(k.batchOfLog())
		g.parts = append(g.parts, n.q.Last())
		for _, seq := range seqs {
			q.Ease(seq)
		}
		s.told++
		if s.at = to; to == q.Next() {
			g.scans = g.scans[1:]
		}
	}
}

func errNotAllowed(format string, args ...any) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: fmt.Sprintf(format, args...)}
}

// refuses returns why clients may not send to the queue, or receive from it, as it is to other sites. They may always look.
func (n *node) refuses(role amqp.Role, browse bool) *amqp.Error {
	d := n.q.Definition
	switch {
	case d.Role == queue.Live:
		return nil
	case d.Role == queue.Bridging || d.Role == queue.Counting:
		return errNotAllowed("%q is a bridge to another site, and takes messages from there only", d.Name)
	case d.Role == queue.Log && role == amqp.RoleSender, browse:
		return nil
	case d.Role == queue.Log:
		for l := range n.receivers {
			if !l.consumer.Browse {
				return &amqp.Error{Condition: amqp.ErrCondResourceLocked, Description: fmt.Sprintf("%q has events for one bridge, which is there already", d.Name)}
			}
		}
		return nil
	case d.Role == queue.Former:
		return errNotAllowed("the queue %q has moved to another site, where its copy was promoted", d.Name)
	}
	return errNotAllowed("the queue %q is a copy of the one at another site: clients may use it when it is promoted", d.Name)
}
