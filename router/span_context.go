package router

import (
	"bytes"
	"encoding/hex"
	"strings"

	"qdrouter/amqp"
	"qdrouter/router/internal/annotation"
)

// A TraceContext identifies the trace that a message belongs to.
type TraceContext struct {
	Trace  [16]byte
	Parent [8]byte // the span that sent the message
	State  string  // tracestate, passed on unchanged
}

// findTraceContext returns the context of a sampled trace in the encoded message b, or false if
// there is none. It looks in the application properties, as W3C specifies, and then in the message
// annotations that Proton and Hono use.
func findTraceContext(b []byte, s *amqp.Sections) (c TraceContext, ok bool) {
	if c, ok = contextFromMap(s.ApplicationProperties.Value(b)); ok {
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
		if key := string(annotation.SymbolText(k)); key == "x-opt-qpid-tracestate" || key == "x-opt-trace-context" {
			if c, ok = contextFromMap(v); ok {
				return c, true
			}
		}
	}
}

// The messages of one link usually have the same layout, and most are not sampled. So an in-link
// remembers the offset of the traceparent key in its last message, and checks that offset first.
const traceparent = "traceparent"

// seenUnsampled reports whether b has an unsampled traceparent, in the usual encoding, at the
// remembered offset.
func (in *inLink) seenUnsampled(b []byte) bool {
	at := int(in.traceparentAt)
	const head = traceparent + "\xa1\x37" // a str8 of parentLength follows
	last := at + len(head) + parentLength - 1
	return at > 0 && last < len(b) && b[last] == '0' && string(b[at:at+len(head)]) == head
}

// mayBeSampled reports whether the application properties of message b may have a sampled
// traceparent. It uses a byte search, which is faster than decoding them, and remembers the key's
// offset for seenUnsampled.
func (in *inLink) mayBeSampled(b []byte, properties amqp.Range) bool {
	if !properties.Present() {
		return false
	}
	i := bytes.Index(b[properties.Start:properties.End], []byte(traceparent))
	if i < 0 {
		return false
	}
	i += properties.Start
	in.traceparentAt = int32(i)
	return !isUnsampled(b[i+len(traceparent):])
}

// isUnsampled reports whether v is a traceparent value without the sampled flag.
func isUnsampled(v amqp.Raw) bool {
	text, ok := annotation.StringText(v)
	return ok && len(text) >= parentLength && !isSampled(text[parentLength-1])
}

// contextFromMap reads a sampled trace context from an encoded map.
func contextFromMap(v amqp.Raw) (c TraceContext, ok bool) {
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
		key, isString := annotation.StringText(k)
		if !isString {
			key = annotation.SymbolText(k)
		}
		text, _ := annotation.StringText(v)
		switch string(key) {
		case "traceparent":
			ok = c.parseTraceparent(text)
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

// parseTraceparent reads version-trace-parent-flags, in hexadecimal. It returns false if s is
// invalid or not sampled.
func (c *TraceContext) parseTraceparent(s []byte) bool {
	const n = parentLength
	if len(s) < n || s[2] != '-' || s[35] != '-' || s[52] != '-' {
		return false
	}
	hasInvalidSuffix := len(s) > n && (s[n] != '-' || string(s[:2]) == "00")
	if hasInvalidSuffix || string(s[:2]) == "ff" {
		return false
	}
	return isSampled(s[n-1]) && c.decodeIDs(s[3:35], s[36:52])
}

// isSampled reports whether the last hexadecimal digit of the trace flags has the sampled bit.
func isSampled(digit byte) bool {
	return (digit >= '0' && digit <= '9' && digit&1 != 0) || (digit >= 'a' && digit <= 'f' && digit&1 == 0)
}

// parseJaeger reads Jaeger's trace:parent:grandparent:flags, whose ids have no leading zeros, into
// c. It returns false if s is invalid or not sampled.
func (c *TraceContext) parseJaeger(s string) bool {
	part := strings.Split(s, ":")
	if len(part) != 4 || len(part[0]) > 32 || len(part[1]) > 16 || part[3] == "" || !isSampled(part[3][len(part[3])-1]) {
		return false
	}
	fill := func(s string, n int) []byte { return []byte(strings.Repeat("0", n-len(s)) + s) }
	return c.decodeIDs(fill(part[0], 32), fill(part[1], 16))
}

// decodeIDs decodes the hexadecimal ids, and reports whether both are valid and not zero.
func (c *TraceContext) decodeIDs(trace, parent []byte) bool {
	_, err := hex.Decode(c.Trace[:], trace)
	_, also := hex.Decode(c.Parent[:], parent)
	return err == nil && also == nil && c.Trace != [16]byte{} && c.Parent != [8]byte{}
}
