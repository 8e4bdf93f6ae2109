package console

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode"

	"qdrouter/amqp"
)

// A draft is a message as the page describes it. Empty fields are left out of the message.
type draft struct {
	Address, Body                                                    string
	Binary                                                           bool // the body is a data section rather than a string value
	Durable                                                          bool
	Priority, TTL                                                    *int64 // TTL is in milliseconds
	Subject, MessageID, CorrelationID, ReplyTo, ContentType, GroupID string
	Properties                                                       []draftProperty
}

// A draftProperty is an application property. Its value is text, because a JSON number cannot hold every long.
type draftProperty struct{ Name, Type, Value string }

// message builds the AMQP message, or reports the first invalid field.
func (d *draft) message(now time.Time) (*amqp.Message, error) {
	m := &amqp.Message{
		Header: &amqp.Header{Durable: d.Durable},
		Properties: &amqp.Properties{
			To: amqp.Some(d.Address), CreationTime: amqp.Some(amqp.Timestamp(now.UnixMilli())), ContentType: amqp.Symbol(d.ContentType),
			Subject: unlessEmpty(d.Subject), ReplyTo: unlessEmpty(d.ReplyTo), GroupID: unlessEmpty(d.GroupID),
		},
		Body: d.Body,
	}
	if d.Binary {
		m.Body, m.BodyKind = []byte(d.Body), amqp.BodyData
	}
	if d.MessageID != "" {
		m.Properties.MessageID = d.MessageID
	}
	if d.CorrelationID != "" {
		m.Properties.CorrelationID = d.CorrelationID
	}
	if strings.ContainsFunc(d.ContentType, func(r rune) bool { return r > unicode.MaxASCII }) {
		return nil, errors.New("the content type must be ASCII")
	}
	if d.Priority != nil {
		if *d.Priority < 0 || *d.Priority > math.MaxUint8 {
			return nil, fmt.Errorf("the priority must be between 0 and %d", math.MaxUint8)
		}
		m.Header.Priority = amqp.Some(uint8(*d.Priority))
	}
	if d.TTL != nil {
		if *d.TTL < 1 || *d.TTL > math.MaxUint32 {
			return nil, fmt.Errorf("the TTL must be between 1 and %d milliseconds", uint32(math.MaxUint32))
		}
		m.Header.TTL = amqp.Some(uint32(*d.TTL))
	}
	named := map[string]bool{}
	for _, p := range d.Properties {
		if p.Name == "" {
			return nil, errors.New("an application property has no name")
		}
		if named[p.Name] {
			return nil, fmt.Errorf("the application property %q is given twice", p.Name)
		}
		named[p.Name] = true
		value, err := p.value()
		if err != nil {
			return nil, err
		}
		m.ApplicationProperties = append(m.ApplicationProperties, amqp.MapEntry{Key: p.Name, Value: value})
	}
	return m, nil
}

func (p draftProperty) value() (value any, err error) {
	text := strings.TrimSpace(p.Value)
	switch p.Type {
	case "string":
		return p.Value, nil
	case "int":
		var n int64
		n, err = strconv.ParseInt(text, 10, 32)
		value = int32(n)
	case "long":
		value, err = strconv.ParseInt(text, 10, 64)
	case "double":
		value, err = strconv.ParseFloat(text, 64)
	case "boolean":
		value, err = strconv.ParseBool(text)
	default:
		return nil, fmt.Errorf("the application property %q has the type %q; use string, int, long, double or boolean", p.Name, p.Type)
	}
	if err != nil {
		return nil, fmt.Errorf("the value %q of the application property %q is not a valid %s", p.Value, p.Name, p.Type)
	}
	return value, nil
}

func unlessEmpty(text string) amqp.Opt[string] {
	if text == "" {
		return amqp.Opt[string]{}
	}
	return amqp.Some(text)
}
