package router

import (
	"qdrouter/address"
	"qdrouter/amqp"
)

// Router annotations of a message (RT F80). Keys are symbols on the wire.
const (
	annotationPrefix  = "x-opt-qd."
	annotationPhase   = "x-opt-qd.phase"
	annotationStream  = "x-opt-qd.stream"
	annotationTo      = "x-opt-qd.to"
	annotationIngress = "x-opt-qd.ingress"
	annotationTrace   = "x-opt-qd.trace"
	annotationClass   = "x-opt-qd.class"

	annotationExchanges = "x-opt-qd.exchanges" // These two are unknown to Qpid Dispatch 1.19, which forwards them as the user's.
	annotationRequester = "x-opt-qd.requester" // the user who sent a management request (MG 9)
)

// A Section is the parsed message-annotations section of a message: the user's entries and the routers'. Its slices alias the
// message.
type annotations struct {
	section amqp.Raw // the encoded map; nil if the message has no such section
	user    int      // number of the user's entries
	routers bool     // the section has router entries, which must be replaced or removed
	stream  bool

	to, ingress []byte
	requester   []byte
	hasIngress  bool
	trace       amqp.Raw
	hops        int // length of the trace
	phase       byte
	exchanges   int // number of exchanges that have forwarded the message, not counting the first (RT X2)
}

func invalidAnnotations(text string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: text}
}

// Parse reads an annotations map. With strip, it only notes that router entries are present (RT F81).
func (n *annotations) read(section amqp.Raw, strip bool) *amqp.Error {
	n.section = section
	it, err := amqp.IterMap(section)
	if err != nil {
		return invalidAnnotations("Invalid message annotations")
	}
	for {
		k, v, ok := it.Next()
		if !ok {
			return nil
		}
		key := symbolText(k)
		if !isRouterKey(key) {
			n.user++
			continue
		}
		n.routers = true
		if strip {
			continue
		}
		switch string(key) {
		case annotationTo:
			if n.to, ok = stringText(v); !ok {
				return invalidAnnotations("to-override not a valid string type")
			}
		case annotationIngress:
			if n.ingress, ok = stringText(v); !ok {
				return invalidAnnotations("ingress router not a string type")
			}
			n.hasIngress = true
		case annotationTrace:
			l, err := amqp.IterList(v)
			if err != nil {
				return invalidAnnotations("trace annotation is not a list")
			}
			for {
				e, ok := l.Next()
				if !ok {
					break
				}
				if _, isString := stringText(e); !isString {
					return invalidAnnotations("trace list contains non-string entries")
				}
				n.hops++
			}
			n.trace = v
		case annotationPhase:
			if p, ok := v.Int(); ok && ((p >= 0 && p <= 9) || p == address.FallbackPhase-'0') {
				n.phase = byte(p)
			}
		case annotationStream:
			n.stream = true
		case annotationRequester:
			n.requester, _ = stringText(v)
		case annotationExchanges:
			if k, ok := v.Int(); ok && k > 0 {
				n.exchanges = int(min(k, maxExchanges))
			}
		}
	}
}

// isRouterKey reports whether an entry belongs to the routers. Other keys with the prefix are the user's. The class key and the
// bare prefix are obsolete (RT F82).
func isRouterKey(key []byte) bool {
	if len(key) < len(annotationPrefix) || string(key[:len(annotationPrefix)]) != annotationPrefix {
		return false
	}
	switch string(key) {
	case annotationPhase, annotationStream, annotationTo, annotationIngress, annotationTrace, annotationClass, annotationExchanges,
		annotationRequester, annotationPrefix:
		return true
	}
	return false
}

// SymbolText returns the bytes of an encoded symbol, or nil for any other type. A key of type string is always the user's (IR 5.3).
func symbolText(v amqp.Raw) []byte {
	switch {
	case len(v) >= 2 && v[0] == 0xa3:
		return v[2:]
	case len(v) >= 5 && v[0] == 0xb3:
		return v[5:]
	}
	return nil
}

// StringText returns the bytes of an encoded string, and whether v is one.
func stringText(v amqp.Raw) ([]byte, bool) {
	switch {
	case len(v) >= 2 && v[0] == 0xa1:
		return v[2:], true
	case len(v) >= 5 && v[0] == 0xb1:
		return v[5:], true
	}
	return nil, false
}

// appendUser appends the user's entries and returns their number.
func (n *annotations) appendUser(b []byte) ([]byte, int) {
	if n.section == nil {
		return b, 0
	}
	it, err := amqp.IterMap(n.section)
	if err != nil {
		return b, 0
	}
	count := 0
	for {
		k, v, ok := it.Next()
		if !ok {
			return b, count
		}
		if !isRouterKey(symbolText(k)) { // RT F82, F83
			b = append(append(b, k...), v...)
			count++
		}
	}
}

// AppendStripped appends the section without router entries. It appends nothing if there are no user entries (RT F81).
func (n *annotations) stripped(b []byte) []byte {
	if n.user == 0 {
		return b
	}
	b = append(b, 0, 0x53, amqp.CodeMessageAnnotations)
	b, mark := amqp.BeginCompound(b)
	b, count := n.appendUser(b)
	return amqp.EndMap(b, mark, count)
}

// AppendAnnotated appends the section with this router's entries (RT F80). to is the message's address, and node is the router's
// "area/id". An empty node leaves ingress and trace to the next router (RT F84).
func (n *annotations) annotated(b, to []byte, phase byte, node string) []byte {
	b = append(b, 0, 0x53, amqp.CodeMessageAnnotations)
	b, mark := amqp.BeginCompound(b)
	b, count := n.appendUser(b)
	if n.exchanges > 0 { // 1.19 drops unknown entries that follow its own (IR 5.3)
		b = amqp.AppendInt(amqp.AppendSymbol(b, annotationExchanges), int32(n.exchanges))
		count++
	}
	if len(n.requester) > 0 {
		b = amqp.AppendString(amqp.AppendSymbol(b, annotationRequester), n.requester)
		count++
	}
	if phase != 0 {
		b = amqp.AppendInt(amqp.AppendSymbol(b, annotationPhase), int32(phase))
		count++
	}
	if n.stream {
		b = amqp.AppendInt(amqp.AppendSymbol(b, annotationStream), 1)
		count++
	}
	if len(to) > 0 {
		b = amqp.AppendString(amqp.AppendSymbol(b, annotationTo), to)
		count++
	}
	if node == "" {
		return amqp.EndMap(b, mark, count)
	}
	b = amqp.AppendSymbol(b, annotationIngress)
	if n.hasIngress {
		b = amqp.AppendString(b, n.ingress)
	} else {
		b = amqp.AppendString(b, node)
	}
	count++
	b = amqp.AppendSymbol(b, annotationTrace)
	b, list := amqp.BeginCompound(b)
	hops := 0
	if n.trace != nil {
		it, _ := amqp.IterList(n.trace) // Parse has validated it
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
