// Package control encodes and decodes the messages of the inter-router control protocol (IR 2).
package control

import (
	"errors"
	"fmt"

	"qdrouter/amqp"
	"qdrouter/router/linkstate"
)

// Decode parses a message of the router control protocol (IR 2.3). Keys may be strings or symbols,
// and integers may have any width. Unknown keys are ignored (IR 2.4). An error wraps [ErrIgnored]
// if the message is to be dropped silently.
func Decode(msg []byte) (linkstate.Message, error) {
	m, err := amqp.DecodeMessage(msg)
	if err != nil {
		return nil, err
	}
	op, _ := m.ApplicationProperties.Get(linkstate.KeyOpcode)
	body, ok := m.Body.(amqp.Map)
	if !ok {
		return nil, fmt.Errorf("the body of %v is not a map", op)
	}
	d := bodyReader{body: body}
	var process uint64
	if m.Properties != nil {
		process, _ = m.Properties.CorrelationID.(uint64)
	}
	var out linkstate.Message
	switch AsString(op) {
	case linkstate.OpcodeHello:
		out = &linkstate.Hello{ID: d.requiredString(linkstate.KeyID), Version: d.int(linkstate.KeyVersion), Area: d.text(linkstate.KeyArea),
			Instance: d.int(linkstate.KeyInstance), Seen: d.requiredList(linkstate.KeySeen)}
	case linkstate.OpcodeRA:
		out = &linkstate.RA{Process: process, ID: d.requiredString(linkstate.KeyID), Version: d.int(linkstate.KeyVersion), Area: d.text(linkstate.KeyArea),
			Instance: d.int(linkstate.KeyInstance), LSSeq: d.requiredInt(linkstate.KeyLSSeq), MobileSeq: d.requiredInt(linkstate.KeyMobileSeq)}
	case linkstate.OpcodeLSU:
		u := &linkstate.LSU{ID: d.requiredString(linkstate.KeyID), Version: d.int(linkstate.KeyVersion), Area: d.text(linkstate.KeyArea),
			Instance: d.int(linkstate.KeyInstance), LSSeq: d.requiredInt(linkstate.KeyLSSeq)}
		ls, _ := d.body.Get(linkstate.KeyLinkState)
		inner, ok := ls.(amqp.Map)
		if !ok {
			return nil, fmt.Errorf("LSU without ls")
		}
		id := bodyReader{body: inner}
		u.LinkState = linkstate.LinkState{ID: id.requiredString(linkstate.KeyID), Area: id.text(linkstate.KeyArea), LSSeq: id.requiredInt(linkstate.KeyLSSeq)}
		peers, _ := inner.Get(linkstate.KeyPeers)
		pm, ok := peers.(amqp.Map)
		if !ok {
			return nil, fmt.Errorf("LSU without peers")
		}
		for _, e := range pm {
			cost, _ := amqp.Int(e.Value)
			u.LinkState.Peers = append(u.LinkState.Peers, linkstate.Peer{ID: AsString(e.Key), Cost: cost})
		}
		if id.err != nil {
			return nil, id.err
		}
		out = u
	case linkstate.OpcodeLSR:
		out = &linkstate.LSR{ID: d.requiredString(linkstate.KeyID), Version: d.int(linkstate.KeyVersion), Area: d.text(linkstate.KeyArea)}
	case linkstate.OpcodeMAR:
		out = &linkstate.MAR{ID: d.requiredString(linkstate.KeyID), Version: d.int(linkstate.KeyVersion), Area: d.text(linkstate.KeyArea),
			HaveSeq: d.requiredInt(linkstate.KeyHaveSeq)}
	case linkstate.OpcodeMAU:
		u := &linkstate.MAU{ID: d.requiredString(linkstate.KeyID), Version: d.int(linkstate.KeyVersion), Area: d.text(linkstate.KeyArea),
			MobileSeq: d.requiredInt(linkstate.KeyMobileSeq), Process: process}
		u.Add, u.Delete, u.Exist = d.list(linkstate.KeyAdd), d.list(linkstate.KeyDelete), d.list(linkstate.KeyExist)
		u.Malformed = d.malformed
		if l, ok := d.value(linkstate.KeyTreatments).(amqp.List); ok {
			u.Treatments = make([]linkstate.Treatment, 0, len(l))
			for _, v := range l {
				n, _ := amqp.Int(v)
				u.Treatments = append(u.Treatments, linkstate.Treatment(n))
			}
		}
		out = u
	default:
		return nil, fmt.Errorf("%w: opcode %v", ErrIgnored, op)
	}
	if isMobileAddressMessage(out) && d.err != nil {
		return nil, fmt.Errorf("%w: %w", ErrIgnored, d.err)
	}
	return out, d.err
}

// ErrIgnored marks messages that are dropped silently: those with an unknown opcode (IR 2.3), and
// mobile-address messages that lack a mandatory field (IR 2.4).
var ErrIgnored = errors.New("ignored")

// isMobileAddressMessage reports whether m is a MAR or MAU. These use symbols as keys.
func isMobileAddressMessage(m linkstate.Message) bool {
	switch m.(type) {
	case *linkstate.MAR, *linkstate.MAU:
		return true
	}
	return false
}

// A bodyReader reads the fields of a message body, and records the first mandatory field that is
// missing.
type bodyReader struct {
	body      amqp.Map
	malformed bool
	err       error
}

func (d *bodyReader) value(key string) any {
	v, _ := d.body.Get(key)
	return v
}

func (d *bodyReader) text(key string) string { return AsString(d.value(key)) }

func (d *bodyReader) requiredString(key string) string {
	s := AsString(d.value(key))
	if s == "" && d.err == nil {
		d.err = fmt.Errorf("mandatory field %q is missing", key)
	}
	return s
}

func (d *bodyReader) int(key string) int64 {
	n, _ := amqp.Int(d.value(key))
	return n
}

func (d *bodyReader) requiredInt(key string) int64 {
	n, ok := amqp.Int(d.value(key))
	if !ok && d.err == nil {
		d.err = fmt.Errorf("mandatory field %q is missing", key)
	}
	return n
}

// list returns a list of strings, or nil if the field is absent. If the field is not a list, it
// returns nil and sets d.malformed.
func (d *bodyReader) list(key string) []string {
	v := d.value(key)
	if v == nil {
		return nil
	}
	l, ok := v.(amqp.List)
	if !ok {
		d.malformed = true
		return nil
	}
	out := make([]string, 0, len(l))
	for _, x := range l {
		out = append(out, AsString(x))
	}
	return out
}

func (d *bodyReader) requiredList(key string) []string {
	l := d.list(key)
	if l == nil && d.err == nil {
		d.err = fmt.Errorf("mandatory field %q is missing", key)
	}
	return l
}

// AsString returns the text of a string, symbol or binary, and "" for any other type.
func AsString(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case amqp.Symbol:
		return string(v)
	case []byte:
		return string(v)
	}
	return ""
}
