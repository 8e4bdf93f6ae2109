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

// Tracing has a router tell what it does with messages whose senders are traced (W3C Trace Context). It starts no trace,
// and messages pass as they came.
type Tracing struct {
	// Share is which part of the traces it tells of, up to 1. Their ids decide, so that all routers of one share tell of
	// the same ones.
	Share float64
	// Done gets each span at its end. Connections are locked then: it must not wait.
	Done func(*Span)

	open   atomic.Int64
	Missed atomic.Uint64 // messages that had no span, as too many were under way
}

// mostSpans is how many messages have a span at a time.
const mostSpans = 50_000

// A Span is what this router did with one message: from its first frame until it was settled or, if it came settled,
// had left. It does not change any more when Done gets it.
type Span struct {
	TraceContext
	Start   time.Time
	Took    time.Duration
	Address string   // to which it was sent
	Hop     int      // routers that it had come through
	Copies  int      // that were sent on; 0 = nobody took it
	To      []string // container ids of who got them: clients, or the next routers; the first few
	Outcome string   // accepted, rejected, released or modified; "" when it came settled, or its link has gone
	Reason  string   // that was given for a rejection
	Waits   []Wait   // for receivers; the first few

	router  *Router
	tracing *Tracing
	began   int64      // on the router's clock
	mu      sync.Mutex // guards what follows and, until the end, what stands above
	holders int        // who may add to it: its reader, its sender's session, and each copy on its way out
}

// A Wait is the time that a copy was held back, and by what.
type Wait struct {
	For   string // container id of the receiver
	Why   string
	After time.Duration // the start of the span
	Took  time.Duration

	over bool
}

// shortWait is what is no wait: a long message passes its queue even when nothing holds it back.
const shortWait = 100 * time.Microsecond

// mostOfSpan is how many receivers and waits a span names.
const mostOfSpan = 8

// A TraceContext is what a message says of the trace that it belongs to.
type TraceContext struct {
	Trace  [16]byte
	Parent [8]byte // the span that sent it
	State  string  // tracestate, which goes on as it is
}

// takes reports whether the router tells of a trace.
func (t *Tracing) takes(trace [16]byte) bool {
	random := binary.BigEndian.Uint64(trace[8:]) & (1<<56 - 1) // W3C Trace Context 2: the last seven octets are
	return t.Share >= 1 || float64(random) < t.Share*math.Exp2(56)
}

// SetTracing has the router tell of traced messages from now on; nil ends it.
func (r *Router) SetTracing(t *Tracing) { r.tracing.Store(t) }

// beginSpan gives a message a span if it is to have one. The reader holds it.
func (c *reader) beginSpan(m *message) {
	if m.in.seenUnsampled(m.payload) || amqp.BeginsBehind(m.payload, amqp.DepthApplicationProperties) {
		return
	}
	s, err := amqp.WalkMessage(m.payload, amqp.DepthApplicationProperties, !m.part)
	if err != nil && err != amqp.ErrNeedMore || !s.MessageAnnotations.Present() && !m.in.mayBeSampled(m.payload, s.ApplicationProperties) {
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

// spans are those not in use. Forwarding makes no other garbage (BenchmarkTraced).
var spans = sync.Pool{New: func() any { return new(Span) }}

// Release has a span used again. Who got it by Done may call it once, when it has no more use for any part of it.
func (s *Span) Release() { spans.Put(s) }

// traceContext finds the context of a sampled trace: in the application properties, where W3C has it, or in the annotations of
// Proton and of Hono.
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

// Messages of one link are mostly alike, and most are not sampled. So an in-link remembers where the last one had its context
// in the application properties, and looks there first.
const traceparent = "traceparent"

// seenUnsampled reports whether there is a context there, in its usual form, that is not sampled.
func (in *inLink) seenUnsampled(b []byte) bool {
	at := int(in.contextAt)
	const head = traceparent + "\xa1\x37" // a str8 of parentLength follows
	last := at + len(head) + parentLength - 1
	return at > 0 && last < len(b) && b[last] == '0' && string(b[at:at+len(head)]) == head
}

// mayBeSampled tells of most messages that they are not, which takes less than to go through their properties.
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

// isUnsampled looks at the value of a traceparent.
func isUnsampled(v amqp.Raw) bool {
	text, ok := stringText(v)
	return ok && len(text) >= parentLength && !isSampled(text[parentLength-1])
}

// contextOf reads the entries of a map.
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

// parentLength is that of a traceparent as there are now.
const parentLength = len("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")

// parse reads version-trace-parent-flags, in hexadecimal. It reports false for a trace that its sender does not keep.
func (c *TraceContext) parse(s []byte) bool {
	const n = parentLength
	if len(s) < n || s[2] != '-' || s[35] != '-' || s[52] != '-' || len(s) > n && (s[n] != '-' || string(s[:2]) == "00") || string(s[:2]) == "ff" {
		return false
	}
	return isSampled(s[n-1]) && c.decode(s[3:35], s[36:52])
}

// isSampled looks at the last digit of the flags.
func isSampled(digit byte) bool {
	return digit >= '0' && digit <= '9' && digit&1 != 0 || digit >= 'a' && digit <= 'f' && digit&1 == 0
}

// parseJaeger reads trace:parent:grandparent:flags, where zeros in front are left out.
func (c *TraceContext) parseJaeger(s string) bool {
	part := strings.Split(s, ":")
	if len(part) != 4 || len(part[0]) > 32 || len(part[1]) > 16 || part[3] == "" || !isSampled(part[3][len(part[3])-1]) {
		return false
	}
	fill := func(s string, n int) []byte { return []byte(strings.Repeat("0", n-len(s)) + s) }
	return c.decode(fill(part[0], 32), fill(part[1], 16))
}

// decode takes ids that are not zero.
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

// letGo is called once by each who holds the span. The last one ends it.
func (s *Span) letGo() {
	s.mu.Lock()
	s.holders--
	last := s.holders == 0
	s.mu.Unlock()
	if last {
		s.Took = time.Duration(s.router.now() - s.began)
		s.Start = time.Now().Add(-s.Took)
		for i := range s.Waits {
			if w := &s.Waits[i]; !w.over { // it never left
				w.Took = s.Took - w.After
			}
		}
		s.Waits = slices.DeleteFunc(s.Waits, func(w Wait) bool { return w.Took < shortWait })
		s.tracing.open.Add(-1)
		s.tracing.Done(s)
	}
}

// goesTo notes on which ways the message goes on, none maybe.
func (s *Span) goesTo(m *message, legs []leg) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Address == "" && m.to != nil {
		s.Address = m.to.key.Text()
	}
	s.Copies = len(legs)
	for i := range legs[:min(len(legs), mostOfSpan)] {
		to := m.in.conn.r.opts.ID // one who answers for the router
		if out := legs[i].out; out != nil {
			to = out.conn.remote.Load().container
		}
		s.To = append(s.To, to)
	}
	if len(legs) == 0 && m.d == nil {
		s.Outcome = "released"
	}
}

// waits notes that a copy has to wait at its link.
func (s *Span) waits(out *outLink, why string, now int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.Waits) < mostOfSpan {
		s.Waits = append(s.Waits, Wait{For: out.conn.remote.Load().container, Why: why, After: time.Duration(now - s.began)})
	}
}

// goes notes that it has begun to leave.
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

// whyHeld is why a copy has to wait at a link now.
func (c *sender) whyHeld(out *outLink) string {
	switch {
	case out.pair != nil && !out.up:
		return "the link is not attached yet"
	case out.l.Credit() == 0:
		return "no credit"
	case out.sess.s.OutWindow() == 0:
		return "the window of the session is closed"
	case len(c.eng.Out) >= outputRoom:
		return "the connection is not read fast enough"
	}
	return "others before it"
}

// follow keeps the span of a delivery until it is settled.
func (c *sender) follow(d *delivery, s *Span) {
	if c.spans == nil {
		c.spans = map[*delivery]*Span{}
	}
	s.hold()
	d.traced, c.spans[d] = true, s
}

// endSpan notes what became of a delivery; state is nil when nobody has said.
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
