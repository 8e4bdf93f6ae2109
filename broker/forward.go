package broker

import (
	"cmp"
	"encoding/json"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// A queue with forwardTo moves its messages over one link after another (QUEUE 14). The target's broker keeps the sequence numbers that each
// link has brought, until a later link tells it to forget them. The queue stores the id of a link before it sends on it. After any loss or
// crash it can therefore ask which of its messages have arrived. See forward_link.go for the link, and forward_target.go for its other end.

// A forwarder does that for one queue.
type forwarder struct {
	n     *node
	to    string // the address in force; "" while it only resolves its last link
	last  forwardRecord
	sent  queuelink.Numbers // on the last link; empty if an earlier process has had that
	entry ledgerEntry

	link    *forwardLink // nil = none
	storing int          // changes of last that are not committed yet; nothing is attached or sent meanwhile
	pause   pauseState   // after a link has failed
	why     string       // of that failure, or why there is no destination
	nextLog int64        // core.elapsed from which that is logged again

	unknownTarget bool // see findIdleTargets

	rejected      map[queue.Seq]struct{} // messages that stay because no dead-letter address takes them
	rejectedWith  string                 // the queue's dead-letter address at the first of them
	rejection     string
	rejectedPause pauseState
}

// A forwardRecord describes a forwarder's last link to an embedded broker. It is the content of an entry of the ledger, as JSON.
type forwardRecord struct {
	Queue   []byte // see ownerKey
	To      string
	Link    string
	Host    queuelink.Host
	Store   string
	InDoubt bool      `json:",omitempty"` // the queue may have messages that the link has brought to the target
	Until   queue.Seq `json:",omitempty"` // none from this number on, which a crash or a restore may have freed for another message; 0 = any
}

// A pauseState spaces attempts that keep failing.
type pauseState struct {
	length time.Duration
	until  int64 // on core.elapsed
}

var (
	forwardRetry  = timing.Backoff{First: tickInterval, Max: 10 * time.Second}
	rejectedRetry = timing.Backoff{First: time.Minute, Max: time.Hour}
)

func (p *pauseState) extend(k *core, b timing.Backoff) {
	p.length = b.Next(p.length)
	p.until = k.elapsed + p.length.Milliseconds()
}

// forwardSetBy returns the setting after a request of the tenant with an address space, or with "" of asked.User.
func forwardSetBy(space string, asked, was queue.Forward) queue.Forward {
	switch {
	case asked.To == was.To:
		return was
	case asked.To == "":
		return queue.Forward{}
	case space != "":
		asked.User = tenantUser(space)
	}
	return asked
}

func (n *node) newForwarder(k *core) *forwarder {
	f := &forwarder{n: n, rejected: map[queue.Seq]struct{}{}}
	f.entry = ledgerEntry{kind: entryForwarder, value: f}
	n.forwards, k.forwarders[n] = true, f
	return f
}

// checkForwarding refuses a direct consumer of a queue that forwards. That of a router stays without messages, and reply says so: only
// the router knows whether there are other shards (QUEUE 14.10).
func (l *outLink) checkForwarding(reply *amqp.Attach) *amqp.Error {
	switch d := l.n.q.Definition; {
	case d.Forward.To == "" || l.consumer.Browse || l.waypoint:
	case l.forClient:
		reply.Properties = queuelink.WithForward(reply.Properties, 0)
	default:
		return queuelink.ErrForwards(d.Name)
	}
	return nil
}

// endConsumers ends the links for which checkForwarding now has another answer. Routers resume theirs.
func (f *forwarder) endConsumers(k *core) {
	n := f.n
	for l := range n.receivers {
		switch {
		case l.consumer.Browse || l.waypoint:
		case l.forClient:
			if l.unsettled > 0 { // if its router detaches it, those messages must go first
				f.pause.until = k.elapsed + forwardStall
			}
			l.end = pathLost
			l.detachWithError(k, &amqp.Error{Condition: errReplaced.Condition, Description: "the queue's forwardTo has changed"})
		case n.q.Definition.Forward.To != "":
			l.cause = clientrule.CutOff
			l.detachWithError(k, queuelink.ErrForwards(n.q.Definition.Name))
		}
	}
}

// reviewForwarding makes the queue's forwarder follow its definition, role and messages.
func (n *node) reviewForwarding(k *core) {
	to := n.q.Definition.Forward.To
	if (to == "" && !n.forwards) || k.closed || n.storeFailed(k) {
		return
	}
	serves := n.role == queue.Live && !n.q.Gone()
	f := k.forwarders[n]
	if f == nil && !serves {
		return
	} else if f == nil {
		f = n.newForwarder(k)
	}
	if to != f.to || !serves {
		f.link.end(k, "")
		startsOrStops := (to == "") != (f.to == "")
		f.to, f.why, f.pause, f.rejectedPause = to, "", pauseState{}, pauseState{}
		clear(f.rejected)
		if startsOrStops {
			f.endConsumers(k)
		}
	}
	if f.last.InDoubt && f.link == nil && (!serves || n.handoverDeadline != 0 || !f.hasMessageInDoubt()) {
		f.resolve(k, nil)
	}
	f.link.endIfRetired(k)
	switch {
	case !serves || (to == "" && !f.last.InDoubt):
		k.ledger.remove(&f.entry)
		n.forwards = false
		delete(k.forwarders, n)
	case f.why == "" && f.needsLink(k):
		k.pollForwarders()
	}
}

func (f *forwarder) hasWork() bool { return f.n.q.Available() > int64(len(f.rejected)) }

func (f *forwarder) needsLink(k *core) bool {
	return f.link == nil && f.storing == 0 && k.elapsed >= f.pause.until && (f.last.InDoubt || (f.to != "" && f.hasWork())) &&
		k.uplink != nil && !k.uplink.ended && !k.uplink.e.CloseSent() && f.n.handoverDeadline == 0 && !f.n.storeFailed(k)
}

// pollForwarders has runForwarders make a pass.
func (k *core) pollForwarders() {
	if len(k.forwarders) > 0 {
		select {
		case k.wakeForwarders <- struct{}{}:
		default:
		}
	}
}

// forwardPassInterval bounds the time that passes over many forwarders take.
const forwardPassInterval = 20 * time.Millisecond

// runForwarders asks the router where the forwarders' links must lead, until the broker closes.
func (b *Broker) runForwarders() {
	for {
		select {
		case <-b.stop:
			return
		case <-b.wakeForwarders:
		}
		b.steerForwarders()
		select {
		case <-b.stop:
		case <-time.After(forwardPassInterval):
		}
	}
}

func (b *Broker) steerForwarders() {
	var asking []*forwarder
	var all []queuelink.Destination
	k, y := b.lockYielding()
	defer k.unlock()
	for _, f := range k.forwarders {
		f.reviewRejected(k)
		if f.link != nil || f.needsLink(k) {
			asking, all = append(asking, f), append(all, f.question())
		}
	}
	y.unlocked(func() { b.opts.FindDestinations(all) })
	for i, f := range asking {
		switch d, now := &all[i], f.question(); {
		case k.closed || k.forwarders[f.n] != f || d.Name != now.Name || d.Last != now.Last:
		case f.link != nil:
			f.link.review(k, d)
		case f.needsLink(k):
			f.connect(k, d)
		}
		k.work++
		y.yieldIfDue()
	}
}

func (f *forwarder) question() queuelink.Destination {
	if f.last.InDoubt {
		return queuelink.Destination{Name: f.last.To, Last: f.last.Host}
	}
	return queuelink.Destination{Name: address.Plain(f.to), Last: f.last.Host}
}

// connect attaches the next link, or notes why it cannot. A queue stays with one shard of its target while that takes messages.
func (f *forwarder) connect(k *core, d *queuelink.Destination) {
	switch inDoubt := f.last.InDoubt; {
	case inDoubt && d.Name != address.Plain(f.to) && (d.Witness == "" || f.pause.length > 0): // a former target gets one inquiry
		f.resolve(k, nil)
	case inDoubt && d.Witness != "":
		f.attach(k, toInquire, d.Name, d.Witness)
	case inDoubt || (len(d.Hosts) == 0 && !d.External):
		f.noteWait(k, d.Why)
	case d.External:
		f.attach(k, toExternal, d.Name, "")
	case slices.Contains(d.Hosts, d.Witness):
		f.attach(k, toEmbedded, d.Name, d.Witness)
	default:
		f.attach(k, toEmbedded, d.Name, d.Hosts[queuelink.HopOf(f.n.q.Definition.Name)%uint64(len(d.Hosts))])
	}
}

func (f *forwarder) noteWait(k *core, why string) {
	if why != f.why && k.elapsed >= f.nextLog {
		f.nextLog = k.elapsed + 60_000
		k.opts.Logf("queue %q: its messages for %q wait: %s", f.n.q.Definition.Name, f.to, why)
	}
	f.why = why
}

// inDoubt yields the waiting messages that the last link may have carried, if their numbers are in a set. A nil set has all.
func (f *forwarder) inDoubt(set *queuelink.Numbers) iter.Seq2[queue.Seq, queue.Message] {
	ranges := func(yield func(first, last uint64) bool) { yield(1, math.MaxUint64) }
	if set != nil {
		ranges = set.Ranges
	} else if !f.sent.IsEmpty() {
		ranges = f.sent.Ranges
	}
	return func(yield func(queue.Seq, queue.Message) bool) {
		for first, last := range ranges {
			for seq, m := range f.n.q.Waiting(queue.Seq(first)) {
				if uint64(seq) > last || seq >= f.last.Until {
					break
				}
				if !yield(seq, m) {
					return
				}
			}
		}
	}
}

func (f *forwarder) hasMessageInDoubt() bool {
	for range f.inDoubt(nil) {
		return true
	}
	return false
}

// resolve removes the messages that have arrived on the last link. If nobody can say which, arrived is nil, and all that it may have
// carried are marked as redelivered.
func (f *forwarder) resolve(k *core, arrived *queuelink.Numbers) {
	n, marked := f.n, 0
	for seq, m := range f.inDoubt(arrived) {
		k.work++
		if arrived != nil {
			n.removeMessage(k, seq, m.Durable, queue.Taken)
		} else {
			n.q.AddSuspect(seq)
			marked++
		}
	}
	if marked > 0 && n.role == queue.Live && !n.q.Gone() {
		if !k.diskFull { // the queue must not wait for the space that only it can free
			k.proposeOps(n, true, n.q.RecordSuspects)
		}
		k.logIncident(n, problem.Irregular, problem.Info, "queue %q: %v cannot say which messages have reached %q, so they may arrive twice (count: %d)",
			n.q.Definition.Name, f.last.Host, f.last.To, marked)
	}
	f.last.InDoubt = false
	f.store(k)
}

// store commits f.last, behind the dequeues so far. A deposed leader gets no further than this.
func (f *forwarder) store(k *core) {
	f.n.schedule(k)
	if !k.hasLedger() || !f.n.q.Definition.Durable {
		return
	}
	f.storing++
	k.ledger.put(&f.entry)
	k.ledger.waiters = append(k.ledger.waiters, func(err error) {
		if err == nil {
			f.storing--
			f.n.schedule(k)
		}
	})
	k.behind.hurryChanges(k)
	k.ledger.write(k)
}

func (f *forwarder) appendEntry(content []byte) []byte {
	f.last.Queue = ownerKey(f.n.q)
	return appendJSON(content, f.last)
}

// recoverForwarder restores what an earlier process or leader has stored.
func (k *core) recoverForwarder(content []byte) {
	var last forwardRecord
	if json.Unmarshal(content, &last) != nil {
		return
	}
	if n := k.nodeWithKey(last.Queue); n != nil && !n.forwards {
		f := n.newForwarder(k)
		f.last, f.last.Until = last, min(cmp.Or(last.Until, math.MaxUint64), n.q.Next())
		k.ledger.put(&f.entry)
	}
}

// reject dead-letters an acquired message that the target will not take. Otherwise it keeps the message.
func (f *forwarder) reject(k *core, d delivery, why *amqp.Error) {
	c := *causeOfRejection(amqp.AppendRejected(nil, why))
	if f.n.q.Definition.DeadLetterAddress == "" {
		f.keep(k, d.seq, c.description)
		return
	}
	c.ifRefused = func(k *core, c *cause, why *amqp.Error) { f.keep(k, d.seq, c.description+"; "+why.Description) }
	d.discard(k, &c)
}

// keep returns a rejected message to the queue, for a later attempt.
func (f *forwarder) keep(k *core, seq queue.Seq, why string) {
	d := f.n.q.Definition
	if f.rejectedPause.until <= k.elapsed {
		f.rejectedPause.extend(k, rejectedRetry)
		k.opts.Logf("queue %q: a message stays in the queue, because %q rejects it and no deadLetterAddress takes it: %s", d.Name, f.to, why)
	}
	if len(f.rejected) == 0 {
		f.rejectedWith = d.DeadLetterAddress
	}
	f.rejected[seq], f.rejection = struct{}{}, why
	f.n.q.Release(seq, nil, false)
	f.n.schedule(k)
}

// reviewRejected forgets the rejected messages that have left the queue, and has the others tried again when that is due.
func (f *forwarder) reviewRejected(k *core) {
	switch {
	case len(f.rejected) == 0:
		if f.n.isEmpty() {
			f.rejectedPause = pauseState{}
		}
	case k.elapsed >= f.rejectedPause.until || f.n.q.Definition.DeadLetterAddress != f.rejectedWith:
		clear(f.rejected)
		f.link.retire(k) // its consumer has passed them
	default:
		looked := 0
		for seq := range f.rejected { // each pass starts at a random place
			if f.n.q.Leaving(seq) {
				delete(f.rejected, seq)
				continue
			}
			looked++
			if looked == k.workQuantum {
				return
			}
		}
	}
}

// describe adds the state of forwarding to a queue's statistics.
func (f *forwarder) describe(k *core, i *QueueInfo) {
	i.ForwardRejected = len(f.rejected)
	if i.ForwardRejected > 0 {
		i.ForwardRejection = f.rejection
	}
	if f.hasWork() || i.Acquired > 0 {
		i.ForwardWait = strings.Trim(f.link.stall(k)+"; "+f.why, "; ")
	}
}
