package router

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
)

// Tracing makes a router report spans for messages that carry a sampled trace context (W3C Trace Context). The router starts no
// traces and does not modify the messages.
type Tracing struct {
	// Share is the fraction of traces to report, up to 1. The trace id decides, so that routers with the same Share report the same
	// traces.
	Share float64
	// Done receives each span when it ends. A connection may be locked, so it must not block.
	Done func(*Span)

	open   atomic.Int64
	Missed atomic.Uint64 // messages that got no span because maxOpenSpans was reached
}

// maxOpenSpans limits how many messages have a span at a time.
const mostSpans = 50_000

// A Span describes one message at this router, from its first frame until it was settled or, if it was presettled, sent. It does
// not change after it is passed to Done.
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
	tracing *Tracing
	began   int64      // on the router's clock
	mu      sync.Mutex // guards refs and, until the span ends, the exported fields
	holders int        // one each for the reader, the unsettled delivery, and every copy that has not been sent
}

// A Wait is a period for which a copy was queued, and the reason.
type Wait struct {
	For   string // container id of the receiver
	Why   string
	After time.Duration // offset from the start of the span
	Took  time.Duration

	over bool
}

// minWait is the shortest wait that is reported. A large message passes through the queue even when nothing blocks it.
const shortWait = 100 * time.Microsecond

// maxSpanDetails limits how many receivers and how many waits a span lists.
const mostOfSpan = 8

// A TraceContext identifies the trace that a message belongs to.
type TraceContext struct {
	Trace  [16]byte
	Parent [8]byte // the span that sent the message
	State  string  // tracestate, passed on unchanged
}

// samples reports whether the trace is within Share.
func (t *Tracing) takes(trace [16]byte) bool {
	random := binary.BigEndian.Uint64(trace[8:]) & (1<<56 - 1) // W3C Trace Context 2: the last seven bytes are random
	return t.Share >= 1 || float64(random) < t.Share*math.Exp2(56)
}

// SetTracing starts reporting spans to t, or stops if t is nil.
func (r *Router) SetTracing(t *Tracing) { r.tracing.Store(t) }

// beginSpan gives m a span if it has a sampled trace context. The reader holds the first reference.
func (c *reader) beginSpan(m *message) {
	if m.in.seenUnsampled(m.payload) || amqp.BeginsBehind(m.payload, amqp.DepthApplicationProperties) {
		return
	}
	s, err := amqp.WalkMessage(m.payload, amqp.DepthApplicationProperties, !m.part)
	if (err != nil && err != amqp.ErrNeedMore) || (!s.MessageAnnotations.Present() && !m.in.mayBeSampled(m.payload, s.ApplicationProperties)) {
		return
	}
	context, ok := traceContext(m.payload, &s)
	t := c.tracing
	if !ok || !t.takes(context.Trace) {
		return
	}
	if t.open.Add(1) > mostSpans {
		t.open.Add(-1)
		t.Missed.Add(1)
		return
	}
	span := spans.Get().(*Span)
	if span.Address != string(m.in.template) {
		span.Address = string(m.in.template)
	}
	*span = Span{
		TraceContext: context, Address: span.Address, Hop: m.notes.hops, To: span.To[:0],
		router: c.r, tracing: t, began: cmp.Or(m.since, c.b.now), holders: 1,
	}
	m.span = span
}

// spanPool holds unused spans, which would be the only allocation in forwarding (BenchmarkTraced).
var spans = sync.Pool{New: func() any { return new(Span) }}

// Release returns the span for reuse. The receiver of Done may call it once, and must not use any part of the span afterwards.
func (s *Span) Release() { spans.Put(s) }

// findTraceContext returns the context of a sampled trace. It looks in the application properties, as W3C specifies, and then in
// the message annotations that Proton and Hono use.
func traceContext(b []byte, s *amqp.Sections) (c TraceContext, ok bool) {
	if c, ok = contextOf(s.ApplicationProperties.Value(b)); ok {
		return c, true
	}
	it, err := amqp.IterMap(s.MessageAnnotations.Value(b))
	if err != nil {
		return c, false
	}
	for {
		k, v, more := it.Next()
		if !more {
			return c, false
		}
		if key := string(symbolText(k)); key == "x-opt-qpid-tracestate" || key == "x-opt-trace-context" {
			if c, ok = contextOf(v); ok {
				return c, true
			}
		}
	}
}

// The messages of one link usually have the same layout, and most are not sampled. So an in-link remembers the offset of the
// traceparent key in its last message, and checks that offset first.
const traceparent = "traceparent"

// seenUnsampled reports whether b has an unsampled traceparent, in the usual encoding, at the remembered offset.
func (in *inLink) seenUnsampled(b []byte) bool {
	at := int(in.contextAt)
	const head = traceparent + "\xa1\x37" // a str8 of parentLength follows
	last := at + len(head) + parentLength - 1
	return at > 0 && last < len(b) && b[last] == '0' && string(b[at:at+len(head)]) == head
}

// mayBeSampled rules out most messages by a byte search, which is faster than decoding their properties. It remembers the key's
// offset.
func (in *inLink) mayBeSampled(b []byte, properties amqp.Range) bool {
	if !properties.Present() {
		return false
	}
	i := bytes.Index(b[properties.Start:properties.End], []byte(traceparent))
	if i < 0 {
		return false
	}
	i += properties.Start
	in.contextAt = int32(i)
	return !isUnsampled(b[i+len(traceparent):])
}

// isUnsampled reports whether v is a traceparent value without the sampled flag.
func isUnsampled(v amqp.Raw) bool {
	text, ok := stringText(v)
	return ok && len(text) >= parentLength && !isSampled(text[parentLength-1])
}

// contextFromMap reads a sampled trace context from an encoded map.
func contextOf(v amqp.Raw) (c TraceContext, ok bool) {
	it, err := amqp.IterMap(v)
	if err != nil {
		return c, false
	}
	var state []byte
	for {
		k, v, more := it.Next()
		if !more {
			break
		}
		key, isString := stringText(k)
		if !isString {
			key = symbolText(k)
		}
		text, _ := stringText(v)
		switch string(key) {
		case "traceparent":
			ok = c.parse(text)
		case "tracestate":
			state = text
		case "uber-trace-id": // Proton for Python
			ok = c.parseJaeger(string(text))
		}
	}
	if ok {
		c.State = string(truncateTraceState(state))
	}
	return c, ok
}

// maxTraceState is the length in bytes that W3C Trace Context asks vendors to propagate.
const maxTraceState = 512

// truncateTraceState drops the entries of a tracestate that do not fit whole.
func truncateTraceState(state []byte) []byte {
	if len(state) <= maxTraceState {
		return state
	}
	return state[:max(bytes.LastIndexByte(state[:maxTraceState+1], ','), 0)]
}

// parentLength is the length of a version 00 traceparent.
const parentLength = len("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")

// parseTraceparent reads version-trace-parent-flags, in hexadecimal. It returns false if s is invalid or not sampled.
func (c *TraceContext) parse(s []byte) bool {
	const n = parentLength
	if len(s) < n || s[2] != '-' || s[35] != '-' || s[52] != '-' || (len(s) > n && (s[n] != '-' || string(s[:2]) == "00")) || string(s[:2]) == "ff" {
		return false
	}
	return isSampled(s[n-1]) && c.decode(s[3:35], s[36:52])
}

// isSampled reports whether the last hexadecimal digit of the trace flags has the sampled bit.
func isSampled(digit byte) bool {
	return (digit >= '0' && digit <= '9' && digit&1 != 0) || (digit >= 'a' && digit <= 'f' && digit&1 == 0)
}

// parseJaeger reads Jaeger's trace:parent:grandparent:flags, whose ids have no leading zeros.
func (c *TraceContext) parseJaeger(s string) bool {
	part := strings.Split(s, ":")
	if len(part) != 4 || len(part[0]) > 32 || len(part[1]) > 16 || part[3] == "" || !isSampled(part[3][len(part[3])-1]) {
		return false
	}
	fill := func(s string, n int) []byte { return []byte(strings.Repeat("0", n-len(s)) + s) }
	return c.decode(fill(part[0], 32), fill(part[1], 16))
}

// decodeIDs decodes the hexadecimal ids, and reports whether both are valid and not zero.
func (c *TraceContext) decode(trace, parent []byte) bool {
	_, err := hex.Decode(c.Trace[:], trace)
	_, also := hex.Decode(c.Parent[:], parent)
	return err == nil && also == nil && c.Trace != [16]byte{} && c.Parent != [8]byte{}
}

func (s *Span) hold() {
	s.mu.Lock()
	s.holders++
	s.mu.Unlock()
}

// unref drops one reference to the span. Dropping the last one ends the span and passes it to Done.
func (s *Span) letGo() {
	s.mu.Lock()
	s.holders--
	last := s.holders == 0
	s.mu.Unlock()
	if last {
		s.Took = time.Duration(s.router.now() - s.began)
		s.Start = time.Now().Add(-s.Took)
		for i := range s.Waits {
			if w := &s.Waits[i]; !w.over { // the copy was never sent
				w.Took = s.Took - w.After
			}
		}
		s.Waits = slices.DeleteFunc(s.Waits, func(w Wait) bool { return w.Took < shortWait })
		s.tracing.open.Add(-1)
		s.tracing.Done(s)
	}
}

// recordLegs records the destinations of the message, of which there may be none.
func (s *Span) goesTo(m *message, legs []leg) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Address == "" && m.to != nil {
		s.Address = m.to.key.Text()
	}
	s.Copies = len(legs)
	for i := range legs[:min(len(legs), mostOfSpan)] {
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

// beginWait records that a copy has been queued at out.
func (s *Span) waits(out *outLink, why string, now int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.Waits) < mostOfSpan {
		s.Waits = append(s.Waits, Wait{For: out.conn.remote.Load().container, Why: why, After: time.Duration(now - s.began)})
	}
}

// endWait records that the copy queued at out has started to be sent.
func (s *Span) goes(out *outLink, now int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	to := out.conn.remote.Load().container
	for i := range s.Waits {
		if w := &s.Waits[i]; !w.over && w.For == to {
			w.over, w.Took = true, time.Duration(now-s.began)-w.After
			return
		}
	}
}

// waitReason returns why a copy cannot be sent on out now.
func (c *sender) whyHeld(out *outLink) string {
	switch {
	case out.pair != nil && !out.up:
		return "the link is not attached yet"
	case out.l.Credit() == 0:
		return "no credit"
	case out.sess.s.OutWindow() == 0:
		return "the session window is closed"
	case len(c.eng.Out) >= outputRoom:
		return "the receiver reads its connection too slowly"
	}
	return "queued behind earlier messages"
}

// attachSpan keeps a reference to the span of d until d is settled.
func (c *sender) follow(d *delivery, s *Span) {
	if c.spans == nil {
		c.spans = map[*delivery]*Span{}
	}
	s.hold()
	d.traced, c.spans[d] = true, s
}

// endSpan records the outcome of d and drops its reference to the span. state is nil if there is no outcome.
func (c *sender) endSpan(d *delivery, state amqp.Raw) {
	s := c.spans[d]
	delete(c.spans, d)
	d.traced = false
	s.mu.Lock()
	switch code, _ := amqp.StateCode(state); code {
	case amqp.CodeAccepted, amqp.CodeRejected, amqp.CodeReleased, amqp.CodeModified:
		s.Outcome = descriptorName(code)
		if code != amqp.CodeRejected {
			break
		}
		if e, _ := amqp.DecodeRejected(state); e != nil {
			s.Reason = strings.TrimSuffix(string(e.Condition)+": "+e.Description, ": ")
		}
	}
	s.mu.Unlock()
	s.letGo()
}
