package tracing

import (
	"cmp"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"qdrouter/internal/base/safetext"
	"qdrouter/router"
)

// Field numbers of OTLP 1. Each name is the message type followed by the field.
const (
	requestResourceSpans, resourceSpansResource, resourceSpansScopeSpans = 1, 1, 2
	resourceAttributes, scopeName, scopeVersion                          = 1, 1, 2
	scopeSpansScope, scopeSpansSpans                                     = 1, 2

	spanTraceID, spanID, spanTraceState, spanParentID, spanName, spanKind = 1, 2, 3, 4, 5, 6
	spanStart, spanEnd, spanAttributes, spanEvents, spanStatus, spanFlags = 7, 8, 9, 11, 15, 16

	eventTime, eventName, eventAttributes   = 1, 2, 3
	statusMessage, statusCode               = 2, 3
	pairKey, pairValue, valueText, valueInt = 1, 2, 1, 3
)

// Enum and flag values of OTLP 1.
const (
	kindInternal       = 1
	codeError          = 2
	sampledRemoteFlags = 0x01 | 0x100 | 0x200 // sampled, and the parent is known to be remote
)

// An encoder encodes spans as OTLP by hand. With the generated protobuf types, 100 traced messages would cost the router as much as
// forwarding 1,000.
type encoder struct {
	resource []byte // encoded, including its field tag
	scope    []byte
	spare    []byte // reusable buffer for the next request; may be nil
}

func newEncoder(o Options) encoder {
	about := parsePairs(o.Environ("OTEL_RESOURCE_ATTRIBUTES"))
	about["service.name"] = cmp.Or(o.Environ("OTEL_SERVICE_NAME"), about["service.name"], "qdrouter")
	about["service.instance.id"], about["service.version"] = o.Router, o.Version
	return encoder{
		resource: appendMessage(nil, resourceSpansResource, func(b []byte) []byte {
			for _, pair := range sortedPairs(about) {
				b = appendStringAttribute(b, resourceAttributes, pair[0], pair[1])
			}
			return b
		}),
		scope: appendMessage(nil, scopeSpansScope, func(b []byte) []byte {
			return appendString(appendString(b, scopeName, "qdrouter"), scopeVersion, o.Version)
		}),
	}
}

// encodeRequest returns an ExportTraceServiceRequest for the spans.
func (e *encoder) encodeRequest(spans []*router.Span) []byte {
	buf := slices.Grow(e.spare[:0], 512+288*len(spans))
	e.spare = nil
	return appendMessage(buf, requestResourceSpans, func(b []byte) []byte {
		return appendMessage(append(b, e.resource...), resourceSpansScopeSpans, func(b []byte) []byte {
			b = append(b, e.scope...)
			var details []byte
			for i, s := range spans {
				if i == 0 || !sameDetails(s, spans[i-1]) {
					details = appendDetails(details[:0], s)
				}
				b = appendMessage(b, scopeSpansSpans, func(b []byte) []byte { return append(appendIdentity(b, s), details...) })
			}
			return b
		})
	})
}

var commonAttributes = appendStringAttribute(appendStringAttribute(nil, spanAttributes, "messaging.system", "amqp"), spanAttributes, "messaging.operation.name", "forward")

// appendIdentity appends the fields that are unique to a span: its ids and times.
func appendIdentity(b []byte, s *router.Span) []byte {
	b = appendBytes(b, spanTraceID, s.Trace[:])
	b = appendBytes(b, spanID, binary.BigEndian.AppendUint64(nil, max(1, rand.Uint64())))
	b = appendFullString(b, spanTraceState, s.State)
	b = appendBytes(b, spanParentID, s.Parent[:])
	b = appendTime(b, spanStart, s.Start)
	return appendTime(b, spanEnd, s.Start.Add(s.Took))
}

// sameDetails reports whether appendDetails gives the same bytes for both spans, as it does for most consecutive ones.
func sameDetails(a, b *router.Span) bool {
	return a.Address == b.Address && a.Hop == b.Hop && a.Copies == b.Copies && slices.Equal(a.To, b.To) &&
		a.Outcome == b.Outcome && a.Reason == b.Reason && len(a.Waits)+len(b.Waits) == 0
}

// appendDetails appends the remaining fields of a span. Attributes follow OpenTelemetry's messaging conventions where those define
// a name.
func appendDetails(b []byte, s *router.Span) []byte {
	b = appendString(b, spanName, "forward "+s.Address)
	b = appendVarint(b, spanKind, kindInternal)
	b = append(b, commonAttributes...)
	b = appendStringAttribute(b, spanAttributes, "messaging.destination.name", s.Address)
	if s.Hop > 0 {
		b = appendIntAttribute(b, spanAttributes, "qdrouter.hop", int64(s.Hop))
	}
	if len(s.To) > 0 {
		b = appendStringAttribute(b, spanAttributes, "qdrouter.to", strings.Join(s.To, ", "))
	}
	if s.Copies > 1 {
		b = appendIntAttribute(b, spanAttributes, "qdrouter.copies", int64(s.Copies))
	}
	if s.Outcome != "" {
		b = appendStringAttribute(b, spanAttributes, "qdrouter.outcome", s.Outcome)
	}
	for _, w := range s.Waits {
		b = appendMessage(b, spanEvents, func(b []byte) []byte {
			b = appendString(appendTime(b, eventTime, s.Start.Add(w.After)), eventName, "wait: "+w.Why)
			b = appendStringAttribute(b, eventAttributes, "qdrouter.for", w.For)
			return appendIntAttribute(b, eventAttributes, "qdrouter.milliseconds", int64(w.Took/time.Millisecond))
		})
	}
	if s.Outcome == "rejected" {
		b = appendMessage(b, spanStatus, func(b []byte) []byte {
			return appendVarint(appendString(b, statusMessage, s.Reason), statusCode, codeError)
		})
	}
	return protowire.AppendFixed32(protowire.AppendTag(b, spanFlags, protowire.Fixed32Type), sampledRemoteFlags)
}

// appendMessage appends a field of message type, whose contents add appends.
func appendMessage(b []byte, field protowire.Number, add func([]byte) []byte) []byte {
	b = protowire.AppendTag(b, field, protowire.BytesType)
	start := len(b)
	b = add(b)
	var length [binary.MaxVarintLen64]byte
	return slices.Insert(b, start, protowire.AppendVarint(length[:0], uint64(len(b)-start))...)
}

func appendBytes(b []byte, field protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, field, protowire.BytesType), value)
}

// maxStringLen limits the bytes of a string in a span, because peers choose their own names and addresses.
const maxStringLen = 256

// appendString appends a string field, truncated to maxStringLen and made valid UTF-8, as protobuf requires.
func appendString(b []byte, field protowire.Number, value string) []byte {
	return appendFullString(b, field, safetext.Truncate(value, maxStringLen))
}

// appendFullString is appendString without truncation, for a value that is already bounded.
func appendFullString(b []byte, field protowire.Number, value string) []byte {
	return protowire.AppendString(protowire.AppendTag(b, field, protowire.BytesType), safetext.Valid(value))
}

func appendVarint(b []byte, field protowire.Number, value int64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), uint64(value))
}

func appendTime(b []byte, field protowire.Number, at time.Time) []byte {
	return protowire.AppendFixed64(protowire.AppendTag(b, field, protowire.Fixed64Type), uint64(at.UnixNano()))
}

func appendStringAttribute(b []byte, field protowire.Number, key, value string) []byte {
	return appendMessage(b, field, func(b []byte) []byte {
		return appendMessage(appendString(b, pairKey, key), pairValue, func(b []byte) []byte { return appendString(b, valueText, value) })
	})
}

func appendIntAttribute(b []byte, field protowire.Number, key string, value int64) []byte {
	return appendMessage(b, field, func(b []byte) []byte {
		return appendMessage(appendString(b, pairKey, key), pairValue, func(b []byte) []byte { return appendVarint(b, valueInt, value) })
	})
}

// partialSuccess returns the number of rejected spans in an ExportTraceServiceResponse, and the collector's reason.
func partialSuccess(answer []byte) (rejected uint64, reason string) {
	const partialSuccess, rejectedSpans, errorMessage = 1, 1, 2
	partial, _ := protowire.ConsumeBytes(findField(answer, partialSuccess))
	rejected, _ = protowire.ConsumeVarint(findField(partial, rejectedSpans))
	reason, _ = protowire.ConsumeString(findField(partial, errorMessage))
	return rejected, shorten(reason)
}

// statusText returns the message of a google.rpc.Status, the body of an error response.
func statusText(answer []byte) string {
	const message = 2
	text, _ := protowire.ConsumeString(findField(answer, message))
	return shorten(text)
}

// findField returns the encoded message from the value of a field onwards, or nil if the field is absent.
func findField(b []byte, field protowire.Number) []byte {
	for {
		number, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			return nil
		}
		if b = b[n:]; number == field {
			return b
		}
		if n = protowire.ConsumeFieldValue(number, kind, b); n < 0 {
			return nil
		}
		b = b[n:]
	}
}
