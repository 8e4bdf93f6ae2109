package broker

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/broker/replica"
	"qdrouter/internal/queuelink"
)

// A bridge brings the events of a log at another site, over links that it attaches itself by way of the broker's router. How far
// it is, is the sequence of its queue, which is stored with what the events do: so one that comes again is known.
type bridge struct {
	n        *node
	follower replica.Follower

	s    *session   // nil while it has no links
	in   *amqp.Link // on which events come
	out  *amqp.Link // on which it asks for something
	next int64      // when to try again, by core.elapsed

	// The events that are here and not applied.
	ahead     map[queue.Seq]arrival // by their place here
	expected  queue.Seq
	batch     replica.Batch // of those that belong together, and have not all come
	partial   []amqp.Serial // deliveries of that
	parts     []byte        // of a delivery that has come in part
	moved     int64         // when the last one was applied, or the links came
	missed    int           // times that what is ahead was sent back since
	unsettled int
	applying  int           // deliveries whose effect is on its way to the disk
	done      []amqp.Serial // and those where it is there

	want   request // to be asked for
	sent   request // and what was: the answer is still to come
	asked  bool
	heard  func(*core) // when it has come
	resume bool        // an operator wants it to go on behind a gap

	resyncing  bool // it was resumed or has asked for a resync, and the source has not started to answer
	unreadable bool // its link has brought an event that it cannot read

	stats BridgeStats
}

// arrival is an event that has come before others.
type arrival struct {
	id    amqp.Serial
	event replica.Event
}

// BridgeState is how a bridge is, in a word that does not change.
type BridgeState string

// The states of a bridge.
const (
	BridgeConnecting BridgeState = "connecting" // it has no link to the log, or no answer from there
	BridgeRunning    BridgeState = "running"
	BridgeWaiting    BridgeState = "waiting" // an event cannot be applied yet
	BridgeGap        BridgeState = "gap"     // events are missing, and an operator has to say how to go on
)

// BridgeStats is what an operator may know of a bridge. Counts are since the process started.
type BridgeStats struct {
	State      BridgeState
	Why        string // it is not running
	Applied    uint64 // events
	Duplicates uint64 // that came again and were dropped
	Gaps       uint64
	Unknown    uint64    // messages that were to go and were not there
	Last       queue.Seq // the last event that was applied, by its place in the log
	Lag        int64     // milliseconds from when that had happened until it was applied here
}

// Patience of bridges, in milliseconds.
const (
	bridgeRetry        = 1000 // between two tries to attach
	gapPatience        = 1000 // for a missing event; then those behind it are sent back, and come again in order
	gapTries           = 3    // so often
	unreadablePatience = 2000 // until an event that cannot be read is fetched again
)

func newBridge(k *core, n *node) *bridge {
	b := &bridge{n: n, ahead: map[queue.Seq]arrival{}}
	b.stats.State = BridgeConnecting
	b.follower = replica.Follower{State: &k.state, Bridge: n.q, Touch: func(q *queue.Queue) { k.follows(q) },
		Ours: func(origin string) bool {
			return slices.ContainsFunc(k.logs, func(l *node) bool { return l.q.Definition.Feed.Origin == origin })
		},
		Told: func() bool {
			return !slices.ContainsFunc(k.logs, func(l *node) bool { return l.q.Stats().Count > 0 && (l.q.Definition.Ring || !b.forced(k)) })
		}}
	return b
}

// forced reports whether a copy was promoted without its source. The bridge of that site may be waiting for this one then, so
// this one must not wait for it: what it lacks is safe in a log that drops nothing.
func (b *bridge) forced(k *core) bool {
	return slices.ContainsFunc(k.state.All(), func(q *queue.Queue) bool {
		d := q.Definition
		return d.Role == queue.Live && !d.Claims && d.Feed.Bridge == b.n.q.Definition.Name
	})
}

// follows has the batch that is being made be about a queue, which may be new.
func (k *core) follows(q *queue.Queue) {
	n := k.nodes[q.Definition.Name]
	if n == nil || n.q != q {
		if old, b := n, k.batchOfLog(); old != nil {
			b.then = append(b.then, func(error) { old.deleted(k) })
		}
		n = k.addNode(q)
		k.opts.Moved(q.Definition.Name)
	}
	if k.store != nil {
		k.join(n)
	}
	n.touch(k)
}

func (b *bridge) settings() *queue.Bridge { return &b.n.q.Definition.Bridge }

// window is how many events may be here and not settled.
func (b *bridge) window() int { return 4 * max(1, b.settings().Ack) }

// A feed is the owner of the link on which events come, asking that of the other one.
type (
	feed   struct{ *bridge }
	asking struct{ *bridge }
)

// ownLink is the owner of a link that the broker attaches itself.
type ownLink interface {
	refused(*core, *amqp.Error)
}

// tend does what is due: it attaches the links, tries again what had to wait, and sees that nothing is missing.
func (b *bridge) tend(k *core) {
	if b.s == nil {
		if k.uplink != nil && k.elapsed >= b.next && (b.stats.State != BridgeGap || len(b.want.Take) > 0) {
			b.attach(k)
		}
		return
	}
	b.s.c.touch(k)
	b.advance(k)
	if b.s == nil {
		return
	}
	if idle := k.elapsed-b.moved > unreadablePatience; b.unreadable {
		if idle {
			b.detach(k) // this releases the event
		}
		return
	} else if idle && b.stats.State == BridgeWaiting && len(b.ahead) == 0 && !b.asked && !b.wants() {
		b.report(k, BridgeRunning, "") // the unreadable event has gone from the source
	}
	if b.wants() && !b.asked && k.elapsed-b.moved > gapPatience {
		b.report(k, BridgeConnecting, "nothing answers at "+b.settings().Source)
	}
	if len(b.ahead) > 0 && b.stats.State == BridgeRunning && !b.asked && k.elapsed-b.moved > gapPatience {
		b.missing(k)
	}
}

func (b *bridge) attach(k *core) {
	c := k.uplink
	c.touch(k)
	es, err := c.e.Begin()
	if err != nil {
		b.retry(k, err.Error())
		return
	}
	b.s = &session{c: c, e: es, free: map[*queue.Sender]*inLink{}, bridge: b}
	es.Owner = b.s
	b.expected, b.moved, b.missed = b.n.q.Next(), k.elapsed, 0
	k.names++
	name, source := queuelink.BridgeLinkName(b.n.q.Definition.Name, k.born, k.names), b.settings().Source
	b.in, b.out = es.NewLink(name, amqp.RoleReceiver), es.NewLink(name, amqp.RoleSender)
	b.in.Owner, b.out.Owner = feed{b}, asking{b}
	b.in.Attach(&amqp.Attach{Source: &amqp.Source{Address: amqp.Some(source), DefaultOutcome: amqp.StateReleased}, Target: &amqp.Target{}})
	b.out.Attach(&amqp.Attach{Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(source)}})
	b.in.Grant(uint32(b.window()))
	b.want.Hello = true // where no log is at the address, the question comes back to us
	for _, q := range k.state.All() {
		if d := q.Definition; (d.Role == queue.Live || d.Role == queue.Copy && d.Claims) && d.Feed.Bridge == b.n.q.Definition.Name {
			b.want.take(d.Name, q.Next()) // the old one may not have heard of that yet
		}
		if d := q.Definition; d.Until != 0 && d.Feed.Bridge == b.n.q.Definition.Name {
			b.want.Sync = true // the source may have forgotten, or not have known
		}
	}
	if b.n.q.Definition.Feed.Origin == "" {
		b.want.add(&request{Define: true, Sync: b.settings().Sync})
	}
}

// detach gives up the links. What came and was not settled comes again.
func (b *bridge) detach(k *core) {
	if b.s == nil {
		return
	}
	s := b.s
	b.s, b.in, b.out, b.asked, b.unreadable = nil, nil, nil, false, false
	b.want.add(&b.sent)
	b.sent = request{}
	clear(b.ahead)
	b.batch, b.partial, b.parts, b.done, b.unsettled, b.applying = replica.Batch{}, nil, nil, nil, 0, 0
	if b.heard != nil { // it did not hear
		b.heard, b.resume = nil, true
	}
	b.next = k.elapsed + bridgeRetry
	if !s.c.ended {
		s.c.touch(k)
		s.e.End(nil)
	}
}

// retry gives the links up for a while.
func (b *bridge) retry(k *core, why string) {
	b.detach(k)
	b.next = k.elapsed + bridgeRetry
	if b.stats.State != BridgeGap {
		b.report(k, BridgeConnecting, why)
	}
}

// report notes how the bridge is, and tells the log when that has changed for the worse.
func (b *bridge) report(k *core, s BridgeState, why string) {
	if why != "" && why != b.stats.Why {
		k.opts.Logf("bridge %s: %s: %s", b.n.q.Definition.Name, s, why)
	}
	b.stats.State, b.stats.Why = s, why
}

// refused is for a link that the other end has ended, or not begun.
func (b *bridge) refused(k *core, e *amqp.Error) {
	why := "the link to " + b.settings().Source + " was ended"
	if e != nil {
		why += fmt.Sprintf(": %s: %s", e.Condition, e.Description)
	}
	b.retry(k, why)
}

// lose is for a link that is gone with its session or connection.
func (b *bridge) lose(k *core) {
	if b.s != nil {
		b.retry(k, "the connection to the router was lost")
		b.next = 0
	}
}

func (b *bridge) wants() bool { return b.want.hasOperation() }

// ask sends what the bridge wants, if the other site can take it.
func (b *bridge) ask(k *core) {
	if b.s == nil || b.asked || b.out.Credit() == 0 || !b.wants() {
		return
	}
	b.sent, b.want = b.want, request{}
	b.sent.Origin, b.sent.Had = b.n.q.Definition.Feed.Origin, b.n.q.Last()-b.settings().Behind
	if b.sent.Hello && b.stats.State == BridgeConnecting {
		for _, q := range b.fed(k) {
			if d := q.Definition; d.Role == queue.Copy && d.Feed.Queue != 0 {
				b.sent.Replicas = append(b.sent.Replicas, d.Name)
			}
		}
	}
	b.s.c.touch(k)
	k.tags++
	b.asked = true
	b.out.Send(&amqp.OutDelivery{Tag: k.tags}, b.sent.message(), nil, nil)
}

// answered takes in what the other site says to a request.
func (b *bridge) answered(k *core, state amqp.Raw) {
	code, _ := amqp.StateCode(state)
	if !b.asked || code < amqp.CodeAccepted || code > amqp.CodeModified {
		return
	}
	b.asked = false
	if code != amqp.CodeAccepted {
		why := "the other site has refused a request: check that " + b.settings().Source + " is a replicationSource"
		if e, _ := amqp.DecodeRejected(state); e != nil {
			why = "the other site has refused a request: " + e.Description
		}
		b.retry(k, why)
		return
	}
	b.sent = request{}
	if b.stats.State == BridgeGap { // it has only come to tell of queues that were promoted
		b.detach(k)
		return
	}
	if b.stats.State == BridgeConnecting {
		b.report(k, BridgeRunning, "")
	}
	if heard := b.heard; heard != nil {
		b.heard = nil
		heard(k)
	}
	b.advance(k)
	b.ask(k)
}

// syncs reports whether the other site is still to hear that it is to say what its queues have.
func (b *bridge) syncs() bool { return b.want.Sync || b.sent.Sync }

// transfer takes in a frame of an event.
func (b *bridge) transfer(k *core, t *amqp.Transfer, payload []byte) {
	if b.s == nil || b.unreadable {
		return
	}
	if t.Aborted {
		b.parts = nil
		return
	}
	if t.More || b.parts != nil {
		if e := k.admit(&b.s.c.account, int64(len(b.parts)+len(payload))); e != nil {
			b.retry(k, e.Description)
			return
		}
		b.parts = append(b.parts, payload...)
		payload = b.parts
	}
	if t.More {
		return
	}
	b.parts = nil
	b.unsettled++
	id := amqp.Serial(t.DeliveryID.V)
	e, err := parseEvent(payload)
	if err == nil {
		b.arrive(k, id, e)
		return
	}
	if _, notOurs := parseRequest(payload); notOurs == nil { // it came back from an ordinary address or queue
		b.s.dispose(k, amqp.RoleReceiver, id, id, amqp.AppendRejected(nil, errNotAllowed("a bridge takes only events")))
		b.retry(k, "no router has a route to a replicationSource "+b.settings().Source)
		return
	}
	// Any outcome but released could delete the message, so it stays unsettled until the link ends.
	b.unreadable, b.moved = true, k.elapsed
	if b.stats.State != BridgeGap {
		b.report(k, BridgeWaiting, fmt.Sprintf("a message from %s cannot be read, and is left there: %v", b.settings().Source, err))
	}
}

func parseEvent(payload []byte) (replica.Event, error) {
	body, err := binaryBody(payload)
	if err != nil {
		return replica.Event{}, err
	}
	return replica.Parse(body)
}

// arrive takes in an event.
func (b *bridge) arrive(k *core, id amqp.Serial, e replica.Event) {
	d := b.n.q.Definition
	if d.Feed.Origin == "" && !b.syncs() {
		b.adopt(k, &e)
		d = b.n.q.Definition
	}
	at := e.Seq + d.Bridge.Behind
	if at == b.n.q.Last() && e.Origin == d.Feed.Origin && e.Run != d.Bridge.Run && d.Bridge.Run != 0 {
		b.disown(k)
		d = b.n.q.Definition
	}
	if e.Origin == d.Feed.Origin && at < b.expected {
		b.stats.Duplicates++
		b.finish(k, id)
		return
	}
	if e.Origin != d.Feed.Origin {
		at = e.Seq
	}
	a := arrival{id, e}
	if at == b.expected && e.Origin == d.Feed.Origin && b.stats.State == BridgeRunning && b.take(k, &a) == nil {
		b.step(k)
	} else {
		a.event.Records = bytes.Clone(e.Records)
		b.ahead[at] = a
	}
	b.advance(k)
}

// step notes that the event was taken that was expected.
func (b *bridge) step(k *core) {
	delete(b.ahead, b.expected)
	b.expected++
	b.moved, b.missed = k.elapsed, 0
	if b.resume && !b.syncs() { // the missing events have come after all
		b.resume, b.resyncing = false, false
	}
}

// adopt has the bridge follow the log that an event comes from, from there on.
func (b *bridge) adopt(k *core, e *replica.Event) {
	if b.sameRun(e) {
		for _, q := range b.fed(k) {
			if q.Definition.Role == queue.Counting {
				k.redefine(q, func(d *queue.Definition) { d.Feed.Origin = e.Origin })
			}
		}
	}
	k.redefine(b.n.q, func(d *queue.Definition) {
		d.Feed.Origin, d.Bridge.Behind, d.Bridge.Run = e.Origin, b.n.q.Next()-e.Seq, 0
	})
	b.expected = b.n.q.Next()
}

// sameRun reports whether the broker that made the last event has made this one, and was not started in between. Whichever log it
// comes from, the same places have the same messages then.
func (b *bridge) sameRun(e *replica.Event) bool { return e.Run != 0 && e.Run == b.settings().Run }

// disown is for a source that has another event in the place of our last: it was set back, and has come as far again. What is here
// counts as of another log from now on.
func (b *bridge) disown(k *core) {
	for _, q := range append(b.fed(k), b.n.q) {
		k.redefine(q, func(d *queue.Definition) { d.Feed.Origin += " as it was" })
	}
}

// fed returns the queues whose places are those of the log that the bridge follows.
func (b *bridge) fed(k *core) []*queue.Queue {
	d := b.n.q.Definition
	return slices.DeleteFunc(slices.Clone(k.state.All()), func(q *queue.Queue) bool {
		return q.Definition.Feed.Bridge != d.Name || q.Definition.Feed.Origin != d.Feed.Origin
	})
}

// redefine changes the definition of a queue, in the batch that events are in.
func (k *core) redefine(q *queue.Queue, change func(*queue.Definition)) {
	d, b := *q.Definition, k.batchOfLog()
	change(&d)
	k.follows(q)
	b.ops, _ = q.Set(b.ops, &d)
}

// first is the event that is the next, or would be if none were missing.
func (b *bridge) first() (at queue.Seq, a arrival, ok bool) {
	if len(b.ahead) == 0 {
		return 0, a, false
	}
	at = slices.Min(slices.Collect(maps.Keys(b.ahead)))
	return at, b.ahead[at], true
}

// advance applies the events that can be.
func (b *bridge) advance(k *core) {
	if b.s == nil || len(b.ahead) == 0 {
		return
	}
	origin := b.n.q.Definition.Feed.Origin
	if _, a, _ := b.first(); origin == "" {
		if b.syncs() {
			return // until the other site has heard that
		}
		b.begin(k)
	} else if a.event.Origin != origin {
		why := "the source has begun anew: it has lost its queues or has an older disk, or another one has its address; " +
			"what waits there in queues with generateQueueEvents 1 may come twice"
		if b.sameRun(&a.event) {
			why = "the source has begun anew: it is another replicationSource of the same broker"
		}
		b.gap(k, why)
		return
	}
	for {
		a, ok := b.ahead[b.expected]
		if !ok {
			break
		}
		if err := b.take(k, &a); err != nil {
			b.report(k, BridgeWaiting, err.Error())
			return
		}
		b.step(k)
	}
	if b.stats.State == BridgeWaiting && !b.unreadable {
		b.report(k, BridgeRunning, "")
	}
}

// begin gives the events their places once it is known where the log begins for us.
func (b *bridge) begin(k *core) {
	_, a, _ := b.first()
	b.adopt(k, &a.event)
	early := b.ahead
	b.ahead = map[queue.Seq]arrival{}
	for _, a := range early {
		b.ahead[a.event.Seq+b.settings().Behind] = a
	}
}

// spareEvents has batches that are empty. "make bench-queues BENCH=sites" shows what they save.
var spareEvents = sync.Pool{New: func() any { return new(replica.Batch) }}

// take applies an event, or keeps it for those that belong to it.
func (b *bridge) take(k *core, a *arrival) error {
	if k.full && b.n.q.Definition.Durable {
		return errors.New("the disk of the broker is full")
	}
	if b.n.dead(k) {
		return k.errFailed()
	}
	next := b.batch
	if err := next.Add(&a.event); err != nil {
		return err
	}
	if a.event.More {
		if limit := k.quotas.usage.MemoryLimit; (next.Size()+int64(len(b.partial))*8)/2 > limit { // twice the longest transaction
			return fmt.Errorf("the broker has no memory left for a transaction of the source: raise maxMemory, which is %d bytes", limit)
		}
		b.batch, b.partial = next, append(b.partial, a.id)
		b.allow(k)
		return nil
	}
	if err := b.follower.Fits(&next); err != nil {
		return err
	}
	if k.store != nil {
		k.join(b.n)
	}
	bt := k.batchOfLog()
	ops := b.follower.Apply(bt.ops, &next, a.event.Origin)
	bt.ops = b.n.q.Advance(ops, b.expected)
	if run := a.event.Run; run != b.settings().Run {
		k.redefine(b.n.q, func(d *queue.Definition) { d.Bridge.Run = run })
	}
	if b.follower.Lacks {
		b.follower.Lacks, b.want.Define = false, true
		b.ask(k)
	}
	if b.follower.Synced {
		b.follower.Synced, b.resyncing = false, false
	}
	if b.follower.Needs {
		b.follower.Needs, b.want.Sync = false, true
		b.ask(k)
	}
	b.n.touch(k)
	s, ids := b.s, append(b.partial, a.id)
	b.batch, b.partial = *spareEvents.Get().(*replica.Batch), nil
	b.applying += len(ids)
	last, made := a.event.Seq, a.event.Made
	bt.then = append(bt.then, func(err error) {
		if err != nil || b.s != s {
			return
		}
		next.Reset()
		spareEvents.Put(&next)
		b.applying -= len(ids)
		b.stats.Applied += uint64(len(ids))
		b.stats.Last, b.stats.Lag = last, max(0, k.now-made)
		b.finish(k, ids...)
	})
	return nil
}

// finish notes that deliveries can be settled, and settles as many at once as the bridge is to, or what there is when no more
// is on its way.
func (b *bridge) finish(k *core, ids ...amqp.Serial) {
	b.done = append(b.done, ids...)
	if most := max(1, b.settings().Ack); len(b.done) < most && b.applying > 0 {
		return
	}
	slices.SortFunc(b.done, func(x, y amqp.Serial) int { return int(x.Diff(y)) })
	b.s.c.touch(k)
	for first := 0; first < len(b.done); {
		end := first + 1
		for end < len(b.done) && b.done[end] == b.done[end-1]+1 && end-first < b.settings().Ack {
			end++
		}
		b.s.dispose(k, amqp.RoleReceiver, b.done[first], b.done[end-1], amqp.StateAccepted)
		b.s.c.e.Prepare() // so that two ranges do not become one
		first = end
	}
	b.unsettled -= len(b.done)
	b.done = b.done[:0]
	b.allow(k)
}

// allow gives credit for as many events as may come.
func (b *bridge) allow(k *core) {
	left := b.window() - b.unsettled + len(b.partial)
	if int(b.in.CreditOut()) <= left/2 {
		b.s.c.touch(k)
		b.in.Allow(uint32(left), false)
	}
}

// missing sends back what came before an event that is missing, so that all come again in order; or finds that it is gone.
func (b *bridge) missing(k *core) {
	if b.missed++; b.missed > gapTries {
		at, _, _ := b.first()
		b.gap(k, fmt.Sprintf("%d events are missing", at-b.expected))
		return
	}
	for _, a := range b.ahead {
		b.s.dispose(k, amqp.RoleReceiver, a.id, a.id, amqp.StateReleased)
		b.unsettled--
	}
	clear(b.ahead)
	b.moved = k.elapsed
	b.allow(k)
}

// gap does what is to be done about events that are missing.
func (b *bridge) gap(k *core, why string) {
	if b.asked || b.want.Sync || b.want.Define || len(b.want.Take) > 0 {
		return // it is being done, or the source is to hear of something first
	}
	_, a, _ := b.first()
	anew := a.event.Origin != b.n.q.Definition.Feed.Origin
	b.stats.Gaps++
	on := b.settings().OnGap
	if !b.resume && (on == queue.GapStops || anew && on == queue.GapPassed) {
		b.stats.State = BridgeGap
		b.detach(k)
		b.report(k, BridgeGap, why+"; qdreplicate --resume resyncs the replicas")
		return
	}
	k.opts.Logf("bridge %s: %s; it goes on", b.n.q.Definition.Name, why)
	resync := b.resume || on == queue.GapResynced
	b.want.Define, b.want.Sync, b.resume, b.resyncing = true, resync, false, resync
	b.heard = func(k *core) {
		if anew {
			b.begin(k)
		} else if at, _, ok := b.first(); ok && at > b.expected {
			k.operate(b.n, true, func(ops []queue.Op) []queue.Op { return b.n.q.Advance(ops, at-1) })
			b.expected = at
			for _, q := range b.fed(k) {
				if d := q.Definition; resync && d.Role == queue.Copy && d.Claims { // it is not to be live before it has what was lost
					k.redefine(q, func(d *queue.Definition) { d.Missing, d.Until = 1, q.Next() })
				}
			}
		}
	}
	b.ask(k)
}
