package queue

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// plainQueue is the reference model of a queue: one slice, searched from the start each time.
type plainQueue struct {
	d            Definition
	window       int // ids remembered
	messages     []*plainMessage
	recent       []uint64 // ids of the newest messages applied
	stopped      bool
	stoppedCount uint64
	owners       map[uint64]*plainConsumer // by group
	active       *plainConsumer
}

type plainMessage struct {
	seq     Seq
	m       Message
	applied bool // its Enqueue is applied
	leaving bool
	holder  *plainConsumer
	notFor  []*plainConsumer
	due     int64 // 0 = not delayed
	blocks  bool  // its delay is for a redelivery, and holds back its group
}

// groupOf puts about half of the model's payloads into one of six groups.
func groupOf(payload []byte) uint64 {
	if len(payload) > 12 {
		return 0
	}
	return uint64(1 + len(payload)%6)
}

func (m *plainMessage) group() uint64 {
	if len(m.notFor) > 0 {
		return 0
	}
	return groupOf(m.m.Payload)
}

// busyGroups returns the groups that have an unsettled message, and those that wait for a redelivery. It takes the groups without
// unsettled messages from relays.
func (p *plainQueue) busyGroups() (unsettled, blocked [7]bool) {
	for _, m := range p.messages {
		g := m.group()
		unsettled[g] = unsettled[g] || m.holder != nil
		blocked[g] = blocked[g] || (m.due != 0 && m.blocks)
	}
	maps.DeleteFunc(p.owners, func(g uint64, c *plainConsumer) bool { return c.Relay && !unsettled[g] })
	return unsettled, blocked
}

// activate reports whether c is, or now becomes, the single active consumer.
func (p *plainQueue) activate(c *plainConsumer) bool {
	if p.active == c {
		return true
	}
	if (p.active != nil && !p.active.Relay) || slices.ContainsFunc(p.messages, func(m *plainMessage) bool { return m.holder != nil && !m.leaving }) {
		return false
	}
	p.active = c
	maps.DeleteFunc(p.owners, func(_ uint64, owner *plainConsumer) bool { return owner != c })
	for _, m := range p.messages {
		if g := m.group(); g != 0 && m.holder != nil {
			p.owners[g] = c
		}
	}
	return true
}

type plainConsumer struct {
	Consumer
	want byte            // the first payload byte that it matches; 0 matches all
	at   [priorities]Seq // a browser's position
	has  []Seq

	asleep bool // it was exhausted, and the watcher has seen no message for it since
}

func (p *plainQueue) depth() (count, size int64) {
	for _, m := range p.messages {
		if !m.leaving {
			count, size = count+1, size+int64(m.m.Size)
		}
	}
	return count, size
}

// changed updates the flow state exactly as the old broker's manual describes it.
func (p *plainQueue) changed() {
	count, size := p.depth()
	d := p.d
	switch {
	case !p.stopped && (d.FlowStopCount > 0 && count > d.FlowStopCount || d.FlowStopSize > 0 && size > d.FlowStopSize):
		p.stopped = true
		p.stoppedCount++
	case p.stopped && (d.FlowStopCount == 0 || count < d.FlowResumeCount) && (d.FlowStopSize == 0 || size < d.FlowResumeSize):
		p.stopped = false
	}
}

func (p *plainQueue) find(s Seq) *plainMessage {
	for _, m := range p.messages {
		if m.seq == s {
			return m
		}
	}
	return nil
}

func (p *plainQueue) level(priority uint8) int {
	n := max(1, p.d.Priorities)
	return min(max(int(priority), 5-(n+1)/2), 4+n/2)
}

// next returns the message that c must get next.
func (p *plainQueue) next(c *plainConsumer) *plainMessage {
	if p.d.SingleActiveConsumer && !c.Browse && !p.activate(c) {
		return nil
	}
	unsettled, blocked := p.busyGroups()
	var best *plainMessage
	for _, m := range p.messages {
		g := m.group()
		free := p.owners[g] == nil && !unsettled[g]
		if m.due != 0 || (g != 0 && !c.Browse && (blocked[g] || (p.owners[g] != c && !free))) {
			continue
		}
		if !m.applied || m.leaving || m.holder != nil || slices.Contains(m.notFor, c) || c.want != 0 && m.m.Payload[0] != c.want ||
			c.Browse && m.seq < c.at[m.m.Priority] {
			continue
		}
		if best == nil || p.level(m.m.Priority) > p.level(best.m.Priority) {
			best = m
		}
	}
	return best
}

// modelRun applies the same random operations to a queue and to the model.
type modelRun struct {
	*testing.T
	r         *rand.Rand
	s         *State
	q         *Queue
	plain     plainQueue
	consumers []*plainConsumer
	pending   [][]Op // proposed, not applied
	log       []Op   // applied
	watcher   *Watcher
	steps     int
}

func (t *modelRun) fail(format string, args ...any) {
	t.Helper()
	t.Fatalf("step %d: %s", t.steps, fmt.Sprintf(format, args...))
}

func (t *modelRun) definition() *Definition {
	d := &Definition{Name: "q", Durable: true, Priorities: 1 + t.r.IntN(10), MaxDeliveryAttempts: uint32(t.r.IntN(2) * 3), DuplicateWindow: t.r.IntN(3) * 20}
	n := func(most int64) *int64 {
		v := t.r.Int64N(most)
		return &v
	}
	l := Limits{MaxCount: n(300), FlowStopCount: n(200), FlowResumeCount: n(150), MaxSize: n(3000), FlowStopSize: n(2000), FlowResumeSize: n(2000)}
	d.Ring, d.SingleActiveConsumer = t.r.IntN(4) == 0, t.r.IntN(5) == 0
	if t.r.IntN(2) == 0 {
		d.Backoff = Backoff{Delay: 20, Multiplier: 3, Max: 100}
	}
	if _, err := l.Resolve(d, StandardDefaults); err != nil {
		return t.definition()
	}
	return d
}

// propose adds a batch to the pending ones, or withdraws it at once.
func (t *modelRun) propose(b []Op) {
	if len(b) > 0 {
		t.pending = append(t.pending, b)
	}
	for t.r.IntN(3) == 0 && len(t.pending) > 0 {
		t.apply()
	}
}

func (t *modelRun) apply() {
	b := t.pending[0]
	t.pending = t.pending[1:]
	t.s.Apply(b)
	t.log = append(t.log, b...)
	for _, op := range b {
		m := t.plain.find(op.Seq)
		switch op.Kind {
		case Set:
			t.plain.window = op.Definition.DuplicateWindow
		case Enqueue:
			m.applied = true
			if m.m.Duplicate != 0 {
				t.plain.recent = append(t.plain.recent, m.m.Duplicate)
			}
		case Dequeue:
			t.plain.messages = slices.DeleteFunc(t.plain.messages, func(o *plainMessage) bool { return o == m })
		case Redeliver:
			m.m.DeliveryCount, m.m.Annotations = op.DeliveryCount, op.Annotations
		}
		t.plain.recent = t.plain.recent[max(0, len(t.plain.recent)-t.plain.window):]
	}
}

func (t *modelRun) put() {
	payload := []byte("abcdefghijklmnopqrstuvwxyz")[t.r.IntN(5):]
	payload = payload[:1+t.r.IntN(20)]
	m := &Message{Payload: payload, Size: uint32(len(payload)), Priority: uint8(t.r.IntN(10)), Durable: t.r.IntN(3) > 0, Arrived: int64(t.steps) + 1<<40}
	if t.r.IntN(4) == 0 {
		m.Expires = int64(t.steps + t.r.IntN(5000))
	}
	if t.r.IntN(5) == 0 {
		m.Annotations = Delay{Due: t.now() + t.r.Int64N(600)}.Annotate(nil)
	}
	if t.r.IntN(2) == 0 {
		m.Duplicate = 1 + t.r.Uint64N(200)
	}
	want := OK
	p := &t.plain
	count, size := p.depth()
	twin := func(o *plainMessage) bool { return !o.applied && o.m.Duplicate == m.Duplicate }
	switch {
	case m.Duplicate != 0 && p.d.DuplicateWindow > 0 && (slices.Contains(p.recent, m.Duplicate) || slices.ContainsFunc(p.messages, twin)):
		want = Duplicate
	case p.d.Ring && (p.d.MaxSize == 0 || int64(m.Size) <= p.d.MaxSize):
	case p.d.MaxCount > 0 && count >= p.d.MaxCount:
		want = FullCount
	case p.d.MaxSize > 0 && size+int64(m.Size) > p.d.MaxSize:
		want = FullSize
	}
	b, got := t.q.Propose(nil, m)
	if got != want {
		t.fail("proposed %+v at %d messages, %d bytes: %v, want %v", m, count, size, got, want)
	}
	if got != OK {
		return
	}
	if t.r.IntN(10) == 0 { // like a transaction that fails to commit
		t.s.Withdraw(b)
		return
	}
	for count, size := p.depth(); p.d.Ring && (p.d.MaxCount > 0 && count >= p.d.MaxCount || p.d.MaxSize > 0 && size+int64(m.Size) > p.d.MaxSize); count, size = p.depth() {
		oldest := p.messages[slices.IndexFunc(p.messages, func(o *plainMessage) bool { return !o.leaving })]
		oldest.leaving = true
		p.changed()
	}
	last := b[len(b)-1]
	if last.Kind == SetFlow {
		last = b[len(b)-2]
	}
	p.messages = append(p.messages, &plainMessage{seq: last.Seq, m: *m, due: m.Due()})
	p.changed()
	t.propose(b)
}

// unblock renews the work budget or loads payloads, and reports whether either was needed.
func (t *modelRun) unblock(missing func([]Seq, int) []Seq) bool {
	tired := t.s.Tired()
	var seqs []Seq
	if !tired {
		seqs = missing(nil, 1+t.r.IntN(5))
	}
	for _, s := range seqs {
		t.q.Load(s, t.plain.find(s).m.Payload)
	}
	t.s.Refresh()
	return tired || len(seqs) > 0
}

// watch lets the watcher catch up, and checks that it has woken every consumer for which there is a message.
func (t *modelRun) watch() {
	for t.watcher != nil {
		m, owner, ok := t.watcher.Next(true)
		if !ok && t.watcher.Exhausted() {
			break
		}
		if !ok && !t.unblock(t.watcher.Missing) {
			t.fail("the watcher is stuck")
		}
		for _, c := range t.consumers {
			wanted := ok && (owner == &c.Consumer || (owner == nil && (c.want == 0 || c.want == m.Payload[0])))
			c.asleep = c.asleep && !wanted
		}
	}
	for _, c := range t.consumers {
		if c.asleep && !t.plain.d.SingleActiveConsumer && t.plain.next(c) != nil {
			t.fail("a consumer of %q sleeps, and could have %+v", c.want, t.plain.next(c))
		}
	}
}

// firstByteBit is the model's signature, in which some payloads collide.
func firstByteBit(b byte) uint64 { return 1 << (b % 4) }

func (t *modelRun) next(c *plainConsumer) {
	t.s.Refresh()
	if scout := t.consumers[t.r.IntN(len(t.consumers))]; !c.Browse && !scout.Browse && scout.want == c.want {
		c.Follow(&scout.Consumer)
	}
	s, m, ok := c.Next()
	for !ok && !c.Exhausted() && t.unblock(c.Missing) {
		s, m, ok = c.Next()
	}
	if c.asleep = c.Exhausted() && !c.Browse; c.asleep && t.watcher == nil {
		t.watcher = t.q.Watch()
	}
	want := t.plain.next(c)
	var annotations []byte
	if want != nil {
		_, annotations = SplitDelay(want.m.Annotations)
	}
	if ok != (want != nil) || ok && (s != want.seq || string(m.Payload) != string(want.m.Payload) || m.DeliveryCount != want.m.DeliveryCount ||
		string(m.Annotations) != string(annotations) || m.Priority != want.m.Priority || m.Expires != want.m.Expires || m.Arrived != want.m.Arrived) {
		t.fail("a consumer of %q (browsing: %v) got %v %d %+v, want %+v", c.want, c.Browse, ok, s, m, want)
	}
	switch {
	case !ok:
	case c.Browse:
		c.at[m.Priority] = s + 1
	default:
		want.holder = c
		if g := want.group(); g != 0 {
			t.plain.owners[g] = c
		}
		c.has = append(c.has, s)
	}
}

// settle ends one delivery of a consumer.
func (t *modelRun) settle(c *plainConsumer) {
	if len(c.has) == 0 {
		return
	}
	i := t.r.IntN(len(c.has))
	s := c.has[i]
	c.has = slices.Delete(c.has, i, i+1)
	m := t.plain.find(s)
	switch t.r.IntN(5) {
	case 0:
		t.release(c, s, false)
	case 1:
		t.release(c, s, true)
	case 2:
		failed, annotations := t.r.IntN(2) == 0, append(beginMap(2, 4), 0x53, 1, 0x53, byte(t.r.IntN(9)))
		b, exhausted := t.q.ModifyAt(nil, s, failed, annotations, t.now())
		if m == nil || m.leaving {
			if b != nil || exhausted {
				t.fail("message %d is gone, and modified", s)
			}
			return
		}
		if most := t.plain.d.MaxDeliveryAttempts; exhausted != (failed && most > 0 && m.m.DeliveryCount+1 >= most) {
			t.fail("message %d after %d failures of %d: exhausted %v", s, m.m.DeliveryCount, most, exhausted)
		}
		if exhausted {
			t.remove(s, DeadLettered)
			return
		}
		if failed && t.plain.d.Backoff.Delay > 0 {
			m.due, m.blocks = t.now()+[]int64{20, 60, 100}[min(m.m.DeliveryCount, 2)], m.group() != 0
		}
		t.pending = append(t.pending, b)
		for len(t.pending) > 0 {
			t.apply()
		}
		t.release(c, s, false)
	default:
		t.remove(s, Taken)
	}
}

func (t *modelRun) release(c *plainConsumer, s Seq, notHere bool) {
	t.q.Release(s, &c.Consumer, notHere)
	if m := t.plain.find(s); m != nil {
		m.holder = nil
		if notHere {
			m.notFor = append(m.notFor, c)
		}
	}
}

func (t *modelRun) remove(s Seq, r Reason) {
	b := t.q.Remove(nil, s, r)
	m := t.plain.find(s)
	if gone := m == nil || m.leaving; gone != (len(b) == 0) {
		t.fail("removing %d, gone %v, gave %+v", s, gone, b)
	} else if gone {
		return
	}
	if t.r.IntN(10) == 0 && m.holder == nil {
		t.s.Withdraw(b)
		return
	}
	m.leaving = true
	t.plain.changed()
	t.propose(b)
}

func (t *modelRun) now() int64 { return int64(t.steps) + 1 }

// wake ends the delays of the messages that are due or have expired, a few at a time.
func (t *modelRun) wake() {
	for t.q.Wake(t.now(), 3) == 3 {
	}
	next := int64(never)
	for _, m := range t.plain.messages {
		if at := min(m.due, cmp.Or(m.m.Expires, never)); at <= t.now() {
			m.due = 0
		} else {
			next = min(next, at)
		}
	}
	if got := t.q.NextWake(); (got == 0) != (next == never) || got > next || (got != 0 && got <= t.now()) {
		t.fail("the next wake is at %d, want %d or earlier", got, next)
	}
	var got, want []Seq
	for s, m := range t.q.Waiting(0) {
		if got = append(got, s); m.Due() != t.plain.find(s).due {
			t.fail("message %d is due at %d, want %d", s, m.Due(), t.plain.find(s).due)
		}
	}
	for _, m := range t.plain.messages {
		if m.applied && !m.leaving && m.holder == nil {
			want = append(want, m.seq)
		}
	}
	if !slices.Equal(got, want) {
		t.fail("waiting: %v, want %v", got, want)
	}
}

func (t *modelRun) expire() {
	t.wake()
	now := int64(t.steps)
	for s, ok := t.q.Expired(now); ok; s, ok = t.q.Expired(now) {
		if m := t.plain.find(s); m == nil || !m.applied || m.leaving || m.holder != nil || m.m.Expires == 0 || m.m.Expires > now {
			t.fail("%d expired: %+v", s, m)
		}
		t.remove(s, Expired)
	}
	next := int64(0)
	for _, m := range t.plain.messages {
		if m.applied && !m.leaving && m.holder == nil && m.due == 0 && m.m.Expires > 0 && (next == 0 || m.m.Expires < next) {
			next = m.m.Expires
		}
	}
	if got := t.q.NextExpiry(); next != 0 && (got == 0 || got > next) || got != 0 && got <= now {
		t.fail("next expiry %d at %d, the next one is %d", got, now, next)
	}
}

func (t *modelRun) attach() {
	c := &plainConsumer{}
	c.Relay = t.r.IntN(5) == 0
	switch t.r.IntN(3) {
	case 0:
		c.Browse = true
	case 1:
		c.want = "abcdez"[t.r.IntN(6)]
		c.Match = func(m *Message) bool { return m.Payload[0] == c.want }
		if t.r.IntN(3) > 0 {
			c.Masks = []uint64{firstByteBit(c.want)}
		}
		if t.q.extras == nil || t.q.extras.sign == nil || t.r.IntN(10) == 0 {
			t.q.SetSigner(func(m *Message) uint64 { return firstByteBit(m.Payload[0]) })
		}
	}
	t.q.Attach(&c.Consumer)
	t.consumers = append(t.consumers, c)
}

func (t *modelRun) detach(c *plainConsumer) {
	t.q.Detach(&c.Consumer)
	maps.DeleteFunc(t.plain.owners, func(_ uint64, owner *plainConsumer) bool { return owner == c })
	if t.plain.active == c {
		t.plain.active = nil
	}
	for _, s := range c.has {
		t.release(c, s, false)
	}
	t.consumers = slices.DeleteFunc(t.consumers, func(o *plainConsumer) bool { return o == c })
}

// restart continues with a new state, built from the same operations or, as from a store, from their result.
func (t *modelRun) restart() {
	for len(t.pending) > 0 {
		t.apply()
	}
	for len(t.consumers) > 0 {
		t.detach(t.consumers[0])
	}
	for _, m := range t.plain.messages {
		m.notFor = nil
	}
	log := t.log
	if t.r.IntN(2) == 0 {
		log = t.stored()
	}
	s := &State{Memory: t.s.Memory, GroupOf: groupOf, Patience: t.r.IntN(4)}
	s.Apply(log)
	t.wake()
	s.Queue("q").Wake(t.now(), math.MaxInt)
	if was, is := digest(t.s), digest(s); was != is {
		t.fail("after a restart\n%s\nand before\n%s", is, was)
	}
	t.s, t.q, t.log, t.watcher = s, s.Queue("q"), t.stored(), nil
}

// stored returns the state as the operations that a store would load.
func (t *modelRun) stored() []Op {
	p := &t.plain
	log := []Op{{Kind: Declare, Queue: t.q.ID, Seq: t.q.nextSeq, Definition: t.q.Definition}}
	for _, m := range p.messages {
		copied := m.m
		copied.Duplicate = 0
		log = append(log, Op{Kind: Enqueue, Queue: t.q.ID, Seq: m.seq, Message: &copied})
	}
	for _, id := range p.recent {
		log = append(log, Op{Kind: Remember, Queue: t.q.ID, Message: &Message{Duplicate: id}})
	}
	return append(log, Op{Kind: SetFlow, Queue: t.q.ID, Stopped: p.stopped, StoppedCount: p.stoppedCount})
}

// digest describes the part of a state that survives a restart.
func digest(s *State) string {
	var b strings.Builder
	for _, q := range s.All() {
		fmt.Fprintf(&b, "%d %+v next %d, %d messages, %d bytes, flow %+v\n", q.ID, *q.Definition, q.nextSeq, q.count, q.size, q.flow)
		for seq, ok := q.index.next(anyState, 0); ok; seq, ok = q.index.next(anyState, seq+1) {
			m, _ := q.Get(seq)
			m.Payload, m.Returned, m.Lacks, m.Origins = nil, false, 0, 0 // none is known after a restart
			fmt.Fprintf(&b, "  %d %+v\n", seq, m)
		}
		ids := slices.SortedFunc(slices.Values(q.duplicates.all()), cmp.Compare[uint64])
		fmt.Fprintf(&b, "  ids %v\n", slices.Compact(ids))
	}
	return b.String()
}

// TestQueueIsLikeAPlainOne compares a queue with the model for QUEUE_STEPS random operations, or a few by default.
func TestQueueIsLikeAPlainOne(t *testing.T) {
	steps := 30000
	if n, err := strconv.Atoi(os.Getenv("QUEUE_STEPS")); err == nil {
		steps = n
	}
	seed := rand.Uint64()
	if n, err := strconv.ParseUint(os.Getenv("QUEUE_SEED"), 10, 64); err == nil {
		seed = n
	}
	t.Logf("QUEUE_SEED=%d", seed)
	x := &modelRun{T: t, r: rand.New(rand.NewPCG(seed, 0)), s: &State{Memory: 1000, GroupOf: groupOf}}
	x.plain.owners = map[uint64]*plainConsumer{}
	d := x.definition()
	x.plain.d, x.plain.window = *d, d.DuplicateWindow
	b, q, err := x.s.Declare(nil, d)
	if err != nil {
		t.Fatal(err)
	}
	x.q = q
	x.propose(b)
	for ; x.steps < steps; x.steps++ {
		busy := x.steps/2000%3 > 0 // the queue fills and drains by turns
		switch k := x.r.IntN(1000); {
		case k < 10:
			x.expire()
		case k < 20 && len(x.consumers) < 8:
			x.attach()
		case k < 23 && len(x.consumers) > 0:
			x.detach(x.consumers[x.r.IntN(len(x.consumers))])
		case k < 25:
			for len(x.pending) > 0 {
				x.apply()
			}
			d := x.definition()
			b, err := x.q.Set(nil, d)
			if err != nil {
				x.fail("%v", err)
			}
			x.plain.d = *d
			if !d.SingleActiveConsumer {
				x.plain.active = nil
			}
			x.plain.changed()
			x.propose(b)
		case k < 26:
			x.restart()
		case k < 30 && len(x.plain.messages) > 0:
			x.remove(x.plain.messages[x.r.IntN(len(x.plain.messages))].seq, Purged)
		case k < 60:
			x.wake()
		case k < 120:
			x.watch()
		case k < 400 || busy && k < 500:
			x.put()
		case k < 750 && len(x.consumers) > 0:
			x.next(x.consumers[x.r.IntN(len(x.consumers))])
		case len(x.consumers) > 0:
			x.settle(x.consumers[x.r.IntN(len(x.consumers))])
		}
		count, size := x.plain.depth()
		got := x.q.Stats()
		if got.Count != count || got.Size != size || got.FlowStopped != x.plain.stopped || got.FlowStoppedCount != x.plain.stoppedCount {
			x.fail("%+v, want %d messages, %d bytes, %v %d", got, count, size, x.plain.stopped, x.plain.stoppedCount)
		}
		x.plain.busyGroups()
		var scheduled int64
		for _, m := range x.plain.messages {
			scheduled += min(m.due, 1)
		}
		if got.Scheduled != scheduled || got.Groups != len(x.plain.owners) {
			x.fail("%d messages are delayed and %d groups assigned, want %d and %d", got.Scheduled, got.Groups, scheduled, len(x.plain.owners))
		}
	}
	for len(x.plain.messages) > 0 {
		x.remove(x.plain.messages[0].seq, Purged)
		for len(x.pending) > 0 {
			x.apply()
		}
	}
	for len(x.consumers) > 0 {
		x.detach(x.consumers[0])
	}
	if i := x.q.index; x.q.groups != nil || x.s.cached != 0 || x.q.cached != 0 || i.root != nil || i.leaves != 0 || i.labels != 0 || x.q.AnnotationSize() != 0 || x.q.Stored() != 0 {
		t.Errorf("an empty queue keeps %d bytes, %+v, %v", x.s.cached, i, x.q.extras)
	}
}
