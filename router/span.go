package router

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/router/internal/frametext"
)

// Tracing makes a router report spans for messages that carry a sampled trace context (W3C Trace
// Context). The router starts no traces and does not modify the messages.
type Tracing struct {
	// Share is the fraction of traces to report, up to 1. The trace id decides, so that routers
	// with the same Share report the same traces.
	Share float64
	// Done receives each span when it ends. A connection may be locked, so it must not block.
	Done func(*Span)

	open   atomic.Int64
	Missed atomic.Uint64 // messages that got no span because maxOpenSpans was reached
}

// maxOpenSpans limits how many messages have a span at a time.
const maxOpenSpans = 50_000

// A Span describes one message at this router, from its first frame until it was settled or, if it
// was presettled, sent. It does not change after it is passed to Done.
type Span struct {
	TraceContext
	Start   time.Time
	Took    time.Duration
	Address string   // the message's destination address
	Hop     int      // routers that the message had already passed
	Copies  int      // copies forwarded; 0 = there was no consumer
	To      []string // container ids of the clients or routers that got the copies; at most maxSpanDetails
	Outcome string   // accepted, rejected, released or modified; "" if the message was presettled or its link ended
	Reason  string   // the error of a rejection
	Waits   []Wait   // waits for receivers; at most maxSpanDetails

	router  *Router
	tracing *Tracing   // nil if only taps need the span
	began   int64      // the span's start, on the router's clock
	mu      sync.Mutex // guards refs and, until the span ends, the exported fields
	refs    int        // one each for the reader, the unsettled delivery, and every copy that has not been sent

	tapLines []tapLine
	// tapOutcome and tapError are Outcome and Reason, also for a message in a transaction.
	tapOutcome, tapError string
	isPresettled         bool // set with tapLines
	isDropped            bool // the message had no destination, or a copy has been discarded
}

// A Wait is a period for which a copy was queued, and the reason.
type Wait struct {
	For   string // container id of the receiver
	Why   string
	After time.Duration // offset from the start of the span
	Took  time.Duration

	ended bool
}

// minWait is the shortest wait that is reported. A large message passes through the queue even when
// nothing blocks it.
const minWait = 100 * time.Microsecond

// maxSpanDetails limits how many receivers and how many waits a span lists.
const maxSpanDetails = 8

// samples reports whether the trace is in the fraction of traces to report, Tracing.Share.
func (t *Tracing) samples(trace [16]byte) bool {
	random := binary.BigEndian.Uint64(trace[8:]) & (1<<56 - 1) // W3C Trace Context 2: the last seven bytes are random
	return t.Share >= 1 || float64(random) < t.Share*math.Exp2(56)
}

// SetTracing starts reporting spans to t, or stops if t is nil.
func (r *Router) SetTracing(t *Tracing) { r.tracing.Store(t) }

// beginSpan gives m a span if it has a sampled trace context. At maxOpenSpans it only counts the
// message as missed. The reader holds the first reference, and must unref it.
func (cr *connReader) beginSpan(m *message) {
	if m.in.seenUnsampled(m.payload) || amqp.BeginsBehind(m.payload, amqp.DepthApplicationProperties) {
		return
	}
	s, err := amqp.WalkMessage(m.payload, amqp.DepthApplicationProperties, !m.incomplete)
	if (err != nil && err != amqp.ErrNeedMore) || (!s.MessageAnnotations.Present() && !m.in.mayBeSampled(m.payload, s.ApplicationProperties)) {
		return
	}
	context, ok := findTraceContext(m.payload, &s)
	t := cr.tracing
	if !ok || !t.samples(context.Trace) {
		return
	}
	if t.open.Add(1) > maxOpenSpans {
		t.open.Add(-1)
		t.Missed.Add(1)
		return
	}
	span := spanPool.Get().(*Span)
	if span.Address != string(m.in.targetAddress) {
		span.Address = string(m.in.targetAddress)
	}
	*span = Span{
		TraceContext: context, Address: span.Address, Hop: m.notes.Hops, To: span.To[:0],
		router: cr.r, tracing: t, began: cmp.Or(m.startedAt, cr.b.now), refs: 1,
	}
	m.span = span
}

// spanPool holds unused spans, which would be the only allocation in forwarding (BenchmarkTraced).
var spanPool = sync.Pool{New: func() any { return new(Span) }}

// Release returns the span for reuse. The receiver of Done may call it once, and must not use any
// part of the span afterwards.
func (s *Span) Release() { spanPool.Put(s) }

func (s *Span) ref() {
	s.mu.Lock()
	s.refs++
	s.mu.Unlock()
}

// unref drops one reference to the span. Dropping the last one ends the span and passes it to Done.
func (s *Span) unref() {
	s.mu.Lock()
	s.refs--
	last := s.refs == 0
	s.mu.Unlock()
	if last {
		s.Took = time.Duration(s.router.now() - s.began)
		s.Start = time.Now().Add(-s.Took)
		for i := range s.Waits {
			if w := &s.Waits[i]; !w.ended { // the copy was never sent
				w.Took, s.isDropped = s.Took-w.After, true
			}
		}
		s.Waits = slices.DeleteFunc(s.Waits, func(w Wait) bool { return w.Took < minWait })
		s.endTapLines()
		if s.tracing != nil {
			s.tracing.open.Add(-1)
			s.tracing.Done(s)
		}
	}
}

// recordLegs records the destinations of the message. A presettled message without any gets the
// outcome "released".
func (s *Span) recordLegs(m *message, legs []leg) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Address == "" && m.to != nil {
		s.Address = m.to.key.Text()
	}
	s.Copies = len(legs)
	for i := range legs[:min(len(legs), maxSpanDetails)] {
		to := m.in.conn.r.opts.ID // an in-process subscriber
		if out := legs[i].out; out != nil {
			to = out.conn.remote.Load().container
		}
		s.To = append(s.To, to)
	}
	if len(legs) == 0 && m.d == nil {
		s.Outcome = "released"
	}
}

// beginWait records that a copy has been queued at out, unless the span has maxSpanDetails waits
// already. now is on the router's clock.
func (s *Span) beginWait(out *outLink, why string, now int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.Waits) < maxSpanDetails {
		s.Waits = append(s.Waits, Wait{For: out.conn.remote.Load().container, Why: why, After: time.Duration(now - s.began)})
	}
}

// endWait records that the copy queued at out has started to be sent.
func (s *Span) endWait(out *outLink, now int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	to := out.conn.remote.Load().container
	for i := range s.Waits {
		if w := &s.Waits[i]; !w.ended && w.For == to {
			w.ended = true
			w.Took = time.Duration(now-s.began) - w.After
			return
		}
	}
}

// waitReason returns why a copy cannot be sent on out now.
func (lc *lockedConn) waitReason(out *outLink) string {
	switch {
	case out.isRouted() && !out.up:
		return "the link is not attached yet"
	case out.amqp.Credit() == 0:
		return "no credit"
	case out.sess.s.OutWindow() == 0:
		return "the session window is closed"
	case lc.outputSpace(out) <= 0:
		return "the receiver reads its connection too slowly"
	}
	return "queued behind earlier messages"
}

// attachSpan keeps a reference to the span of d until d is settled.
func (lc *lockedConn) attachSpan(d *delivery, s *Span) {
	if lc.spans == nil {
		lc.spans = map[*delivery]*Span{}
	}
	s.ref()
	d.traced, lc.spans[d] = true, s
}

// endSpan records the outcome of d and drops its reference to the span. state is nil if there is no
// outcome.
func (lc *lockedConn) endSpan(d *delivery, state amqp.Raw) {
	s := lc.spans[d]
	delete(lc.spans, d)
	d.traced = false
	s.mu.Lock()
	s.Outcome, s.Reason = describeOutcome(state)
	s.tapOutcome, s.tapError = s.Outcome, s.Reason
	if code, _ := amqp.StateCode(state); code == amqp.CodeTransactionalState {
		_, outcome := amqp.StateFields(state)
		s.tapOutcome, s.tapError = describeOutcome(outcome)
	}
	s.mu.Unlock()
	s.unref()
}

// describeOutcome returns the name of an outcome and the error of a rejection. Both are "" for any
// other delivery state.
func describeOutcome(state amqp.Raw) (name, reason string) {
	switch code, _ := amqp.StateCode(state); code {
	case amqp.CodeRejected:
		if e, _ := amqp.DecodeRejected(state); e != nil {
			reason = strings.TrimSuffix(string(e.Condition)+": "+e.Description, ": ")
		}
		return frametext.DescriptorName(code), reason
	case amqp.CodeAccepted, amqp.CodeReleased, amqp.CodeModified:
		return frametext.DescriptorName(code), ""
	}
	return "", ""
}

// noteDropped records that a copy is discarded before it was queued. s may be nil.
func (s *Span) noteDropped() {
	if s != nil {
		s.mu.Lock()
		s.isDropped = true
		s.mu.Unlock()
	}
}
