// Package annotation reads and writes the message annotations that routers add to a message
// (RT F80).
package annotation

import (
	"bytes"

	"qdrouter/address"
	"qdrouter/amqp"
)

// Router annotations of a message (RT F80). Keys are symbols on the wire.
const (
	keyPrefix  = "x-opt-qd."
	KeyPhase   = "x-opt-qd.phase"
	KeyStream  = "x-opt-qd.stream"
	KeyTo      = "x-opt-qd.to"
	KeyIngress = "x-opt-qd.ingress"
	KeyTrace   = "x-opt-qd.trace"
	keyClass   = "x-opt-qd.class"

	// Qpid Dispatch 1.19 does not know the following keys, and forwards them as user annotations.
	KeyExchanges = "x-opt-qd.exchanges" // the number of exchanges passed
	keyRequester = "x-opt-qd.requester" // the user who sent a management request (MG 9)
	keyWithheld  = "x-opt-qd.withheld"  // the permissions that the requester lacks
	keyUplink    = "x-opt-qd.uplink"    // the mark by which an edge router recognizes its own multicast (EDGE 3.11)
)

// A Section is the parsed message-annotations section of a message: the user's entries and the
// routers'. Its slices alias the message.
type Section struct {
	encoded          amqp.Raw // the encoded map; nil if the message has no such section
	UserEntries      int      // number of the user's entries
	HasRouterEntries bool     // the section has router entries, which must be replaced or removed
	Stream           bool
	StreamStripped   bool // the section had KeyStream, but Parse was told to ignore the routers' entries
	IsUncounted      bool // the previous router has marked the message as [Uncounted]

	To, Ingress []byte
	Requester   []byte
	HasIngress  bool
	Trace       amqp.Raw
	Hops        int // length of the trace
	Phase       byte
	Withheld    uint8
	Uplink      int64 // the value by which an edge router recognizes its own multicast; 0 = none
	Exchanges   int   // number of exchanges that have forwarded the message, not counting the first (RT X2)
}

func invalidAnnotations(text string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: text}
}

// Parse reads an annotations map into n, which must be zero. It returns an amqp:invalid-field error
// if the map, or its to, ingress or trace entry, is malformed. With strip, it only notes that
// router entries are present, without reading them (RT F81).
func (n *Section) Parse(section amqp.Raw, strip bool) *amqp.Error {
	n.encoded = section
	it, err := amqp.IterMap(section)
	if err != nil {
		return invalidAnnotations("Invalid message annotations")
	}
	for {
		k, v, ok := it.Next()
		if !ok {
			return nil
		}
		key := SymbolText(k)
		if !isRouterKey(key) {
			n.UserEntries++
			continue
		}
		n.HasRouterEntries = true
		if strip {
			n.StreamStripped = n.StreamStripped || string(key) == KeyStream
			continue
		}
		switch string(key) {
		case KeyTo:
			if n.To, ok = StringText(v); !ok {
				return invalidAnnotations("to-override not a valid string type")
			}
		case KeyIngress:
			if n.Ingress, ok = StringText(v); !ok {
				return invalidAnnotations("ingress router not a string type")
			}
			n.HasIngress = true
		case KeyTrace:
			l, err := amqp.IterList(v)
			if err != nil {
				return invalidAnnotations("trace annotation is not a list")
			}
			for {
				e, ok := l.Next()
				if !ok {
					break
				}
				if _, isString := StringText(e); !isString {
					return invalidAnnotations("trace list contains non-string entries")
				}
				n.Hops++
			}
			n.Trace = v
		case KeyPhase:
			if p, ok := v.Int(); ok && ((p >= 0 && p <= 9) || p == address.FallbackPhase-'0') {
				n.Phase = byte(p)
			}
		case KeyStream:
			n.Stream = true
		case keyRequester:
			n.Requester, _ = StringText(v)
		case keyWithheld:
			w, _ := v.Int()
			n.Withheld |= uint8(w)
		case keyUplink:
			if mark, _ := v.Int(); mark == Uncounted {
				n.IsUncounted = true
			} else {
				n.Uplink = mark
			}
		case KeyExchanges:
			if k, _ := v.Int(); k == Evaluated {
				n.Exchanges = Evaluated
			} else if k > 0 {
				n.Exchanges = int(min(k, MaxExchanges))
			}
		}
	}
}

// RouterBytes returns how many bytes at the end of an annotations map are the routers' entries, and
// how many of those are the entries from the ingress on. hasUsers reports that anything precedes them.
func RouterBytes(section amqp.Raw) (own, path int, hasUsers bool) {
	it, err := amqp.IterMap(section)
	if err != nil {
		return 0, 0, true
	}
	for k, v, ok := it.Next(); ok; k, v, ok = it.Next() {
		key := SymbolText(k)
		if !isRouterKey(key) {
			own, path, hasUsers = 0, 0, true
			continue
		}
		own += len(k) + len(v)
		if path > 0 || string(key) == KeyIngress {
			path += len(k) + len(v)
		}
	}
	return own, path, hasUsers
}

// isRouterKey reports whether an entry belongs to the routers. Other keys with the prefix are the
// user's. The class key and the bare prefix are obsolete (RT F82).
func isRouterKey(key []byte) bool {
	if len(key) < len(keyPrefix) || string(key[:len(keyPrefix)]) != keyPrefix {
		return false
	}
	switch string(key) {
	case KeyPhase, KeyStream, KeyTo, KeyIngress, KeyTrace, keyClass, KeyExchanges,
		keyRequester, keyWithheld, keyUplink, keyPrefix:
		return true
	}
	return false
}

// SymbolText returns the bytes of an encoded symbol, or nil for any other type. A key of type
// string is always the user's (IR 5.3).
func SymbolText(v amqp.Raw) []byte {
	switch {
	case len(v) >= 2 && v[0] == 0xa3:
		return v[2:]
	case len(v) >= 5 && v[0] == 0xb3:
		return v[5:]
	}
	return nil
}

// StringText returns the bytes of an encoded string, and whether v is one.
func StringText(v amqp.Raw) ([]byte, bool) {
	switch {
	case len(v) >= 2 && v[0] == 0xa1:
		return v[2:], true
	case len(v) >= 5 && v[0] == 0xb1:
		return v[5:], true
	}
	return nil, false
}

// appendUser appends the user's entries and returns their number.
func (n *Section) appendUser(b []byte) ([]byte, int) {
	if n.encoded == nil {
		return b, 0
	}
	it, err := amqp.IterMap(n.encoded)
	if err != nil {
		return b, 0
	}
	count := 0
	for {
		k, v, ok := it.Next()
		if !ok {
			return b, count
		}
		if !isRouterKey(SymbolText(k)) { // the user's entries are copied unchanged (RT F82, F83)
			b = append(append(b, k...), v...)
			count++
		}
	}
}

// AppendStripped appends the section without router entries. It appends nothing if there are no
// user entries (RT F81).
func (n *Section) AppendStripped(b []byte) []byte {
	if n.UserEntries == 0 {
		return b
	}
	b = append(b, 0, 0x53, amqp.CodeMessageAnnotations)
	b, mark := amqp.BeginCompound(b)
	b, count := n.appendUser(b)
	return amqp.EndMap(b, mark, count)
}

// AppendAnnotated appends the section with this router's entries (RT F80). to is the message's
// address and phase its phase number; each is omitted if it is empty or 0. node is the router's
// "area/id", which is added to the trace and is the ingress unless there is one. An empty node
// leaves ingress and trace to the next router (RT F84).
func (n *Section) AppendAnnotated(b, to []byte, phase byte, node string) []byte {
	b = append(b, 0, 0x53, amqp.CodeMessageAnnotations)
	b, mark := amqp.BeginCompound(b)
	b, count := n.appendUser(b)
	if n.Exchanges > 0 { // 1.19 drops unknown entries that follow its own (IR 5.3)
		b = amqp.AppendInt(amqp.AppendSymbol(b, KeyExchanges), int32(n.Exchanges))
		count++
	}
	if len(n.Requester) > 0 {
		b = amqp.AppendString(amqp.AppendSymbol(b, keyRequester), n.Requester)
		count++
	}
	if n.Withheld != 0 {
		b = amqp.AppendInt(amqp.AppendSymbol(b, keyWithheld), int32(n.Withheld))
		count++
	}
	if n.Uplink != 0 {
		b = amqp.AppendLong(amqp.AppendSymbol(b, keyUplink), n.Uplink)
		count++
	}
	if phase != 0 {
		b = amqp.AppendInt(amqp.AppendSymbol(b, KeyPhase), int32(phase))
		count++
	}
	if n.Stream {
		b = amqp.AppendInt(amqp.AppendSymbol(b, KeyStream), 1)
		count++
	}
	if len(to) > 0 {
		b = amqp.AppendString(amqp.AppendSymbol(b, KeyTo), to)
		count++
	}
	if node == "" {
		return amqp.EndMap(b, mark, count)
	}
	b = amqp.AppendSymbol(b, KeyIngress)
	if n.HasIngress {
		b = amqp.AppendString(b, n.Ingress)
	} else {
		b = amqp.AppendString(b, node)
	}
	count++
	b = amqp.AppendSymbol(b, KeyTrace)
	b, list := amqp.BeginCompound(b)
	hops := 0
	if n.Trace != nil {
		it, _ := amqp.IterList(n.Trace) // Parse has validated it
		for {
			e, ok := it.Next()
			if !ok {
				break
			}
			b = append(b, e...)
			hops++
		}
	}
	b = amqp.AppendString(b, node)
	b = amqp.EndList(b, list, hops+1)
	count++
	return amqp.EndMap(b, mark, count)
}

// TraceContains reports whether the trace annotation lists a router.
func (n *Section) TraceContains(entry []byte) bool {
	it, err := amqp.IterList(n.Trace)
	if err != nil {
		return false
	}
	for {
		e, ok := it.Next()
		if !ok {
			return false
		}
		if t, _ := StringText(e); bytes.Equal(t, entry) {
			return true
		}
	}
}

// MaxExchanges is how many exchanges on different routers may forward one message. Each exchange
// restarts the trace annotation, so exchanges that lead to each other would otherwise loop the
// message forever (RT X2).
const MaxExchanges = 8

// Evaluated, as [Section.Exchanges], marks a copy for the consumers of an exchange's own address,
// to which bindings have been applied (RT X3).
const Evaluated = 127

// Uncounted, as [Section.Uplink], marks a message that an edge router has relayed without counting
// it for its address (RT 6.2). The mark lasts one hop, because Parse keeps it only as IsUncounted.
const Uncounted = -1
