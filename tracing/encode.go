package tracing

import (
	"cmp"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"qdrouter/internal/safetext"
	"qdrouter/router"
)

// Numbers of the fields of OTLP 1, each behind the name of its message.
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

// Values of OTLP 1.
const (
	kindInternal = 1
	codeError    = 2
	flags        = 0x01 | 0x100 | 0x200 // it is sampled, and its parent is known to be another program's
)

// An encoder makes OTLP of spans. To have the message types do it would cost a router as much as 1,000 messages for each
// 100 that are traced.
type encoder struct {
	resource []byte // with its field
	scope    []byte
	room     []byte // for the next request, if there is some
}

func newEncoder(o Options) encoder {
	about := pairs(o.Environ("OTEL_RESOURCE_ATTRIBUTES"))
	about["service.name"] = cmp.Or(o.Environ("OTEL_SERVICE_NAME"), about["service.name"], "qdrouter")
	about["service.instance.id"], about["service.version"] = o.Router, o.Version
	return encoder{
		resource: message(nil, resourceSpansResource, func(b []byte) []byte {
			for _, pair := range sorted(about) {
				b = textPair(b, resourceAttributes, pair[0], pair[1])
			}
			return b
		}),
		scope: message(nil, scopeSpansScope, func(b []byte) []byte {
			return text(text(b, scopeName, "qdrouter"), scopeVersion, o.Version)
		}),
	}
}

// request is an ExportTraceServiceRequest.
func (e *encoder) request(spans []*router.Span) []byte {
	room := slices.Grow(e.room[:0], 512+288*len(spans))
	e.room = nil
	return message(room, requestResourceSpans, func(b []byte) []byte {
		return message(append(b, e.resource...), resourceSpansScopeSpans, func(b []byte) []byte {
			b = append(b, e.scope...)
			var story []byte
			for i, s := range spans {
				if i == 0 || !sameStory(s, spans[i-1]) {
					story = appendStory(story[:0], s)
				}
				b = message(b, scopeSpansSpans, func(b []byte) []byte { return append(appendSpan(b, s), story...) })
			}
			return b
		})
	})
}

var ofAllSpans = textPair(textPair(nil, spanAttributes, "messaging.system", "amqp"), spanAttributes, "messaging.operation.name", "forward")

// appendSpan appends what no two spans have in common.
func appendSpan(b []byte, s *router.Span) []byte {
	b = octets(b, spanTraceID, s.Trace[:])
	b = octets(b, spanID, binary.BigEndian.AppendUint64(nil, max(1, rand.Uint64())))
	b = wholeText(b, spanTraceState, s.State)
	b = octets(b, spanParentID, s.Parent[:])
	b = when(b, spanStart, s.Start)
	return when(b, spanEnd, s.Start.Add(s.Took))
}

// sameStory reports whether appendStory gives the same for both, as it does for most that follow each other.
func sameStory(a, b *router.Span) bool {
	return a.Address == b.Address && a.Hop == b.Hop && a.Copies == b.Copies && slices.Equal(a.To, b.To) &&
		a.Outcome == b.Outcome && a.Reason == b.Reason && len(a.Waits)+len(b.Waits) == 0
}

// appendStory appends the rest, with the names of OpenTelemetry's conventions for messaging where there are some.
func appendStory(b []byte, s *router.Span) []byte {
	b = text(b, spanName, "forward "+s.Address)
	b = number(b, spanKind, kindInternal)
	b = append(b, ofAllSpans...)
	b = textPair(b, spanAttributes, "messaging.destination.name", s.Address)
	if s.Hop > 0 {
		b = numberPair(b, spanAttributes, "qdrouter.hop", int64(s.Hop))
	}
	if len(s.To) > 0 {
		b = textPair(b, spanAttributes, "qdrouter.to", strings.Join(s.To, ", "))
	}
	if s.Copies > 1 {
		b = numberPair(b, spanAttributes, "qdrouter.copies", int64(s.Copies))
	}
	if s.Outcome != "" {
		b = textPair(b, spanAttributes, "qdrouter.outcome", s.Outcome)
	}
	for _, w := range s.Waits {
		b = message(b, spanEvents, func(b []byte) []byte {
			b = text(when(b, eventTime, s.Start.Add(w.After)), eventName, "wait: "+w.Why)
			b = textPair(b, eventAttributes, "qdrouter.for", w.For)
			return numberPair(b, eventAttributes, "qdrouter.milliseconds", int64(w.Took/time.Millisecond))
		})
	}
	if s.Outcome == "rejected" {
		b = message(b, spanStatus, func(b []byte) []byte { return number(text(b, statusMessage, s.Reason), statusCode, codeError) })
	}
	return protowire.AppendFixed32(protowire.AppendTag(b, spanFlags, protowire.Fixed32Type), flags)
}

// message appends a field that is a message: what add appends.
func message(b []byte, field protowire.Number, add func([]byte) []byte) []byte {
	b = protowire.AppendTag(b, field, protowire.BytesType)
	start := len(b)
	b = add(b)
	var length [binary.MaxVarintLen64]byte
	return slices.Insert(b, start, protowire.AppendVarint(length[:0], uint64(len(b)-start))...)
}

func octets(b []byte, field protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, field, protowire.BytesType), value)
}

// longest is how many octets of a text are sent: peers give themselves and their addresses any name.
const longest = 256

// text appends a string, which has to be UTF-8.
func text(b []byte, field protowire.Number, value string) []byte {
	return wholeText(b, field, safetext.Truncate(value, longest))
}

// wholeText is text for a value that is bounded already.
func wholeText(b []byte, field protowire.Number, value string) []byte {
	return protowire.AppendString(protowire.AppendTag(b, field, protowire.BytesType), safetext.Valid(value))
}

func number(b []byte, field protowire.Number, value int64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), uint64(value))
}

func when(b []byte, field protowire.Number, at time.Time) []byte {
	return protowire.AppendFixed64(protowire.AppendTag(b, field, protowire.Fixed64Type), uint64(at.UnixNano()))
}

func textPair(b []byte, field protowire.Number, key, value string) []byte {
	return message(b, field, func(b []byte) []byte {
		return message(text(b, pairKey, key), pairValue, func(b []byte) []byte { return text(b, valueText, value) })
	})
}

func numberPair(b []byte, field protowire.Number, key string, value int64) []byte {
	return message(b, field, func(b []byte) []byte {
		return message(text(b, pairKey, key), pairValue, func(b []byte) []byte { return number(b, valueInt, value) })
	})
}

// refusedSpans reads how many spans a collector did not want, in an ExportTraceServiceResponse.
func refusedSpans(answer []byte) uint64 {
	const partialSuccess, rejectedSpans = 1, 1
	partial, _ := protowire.ConsumeBytes(valueOf(answer, partialSuccess))
	count, _ := protowire.ConsumeVarint(valueOf(partial, rejectedSpans))
	return count
}

// valueOf finds a field of a message; nil if it is not there.
func valueOf(b []byte, field protowire.Number) []byte {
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
