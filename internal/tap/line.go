package tap

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/base/safetext"
)

// The outcomes of a line, beside the four of AMQP.
const (
	Presettled = "presettled" // the sender has asked for no outcome, and the message was passed on
	Dropped    = "dropped"    // the message was presettled, and the router has discarded it
	NoOutcome  = "none"       // the delivery was settled without an outcome, or its link has ended
)

// allOutcomes are the values of [Line.Outcome].
var allOutcomes = []string{"accepted", "rejected", "released", "modified", Presettled, Dropped, NoOutcome}

// A Line describes one message where it has entered or left the network. Its JSON form is the
// protocol between a router and a tap's client.
type Line struct {
	Time    time.Time     `json:"time"` // when the message reached the router
	Took    time.Duration `json:"tookNanoseconds"`
	Address string        `json:"address"`
	IsReply bool          `json:"isReply,omitempty"`

	Sender        *Client  `json:"sender,omitempty"`    // nil if the sender is not at this router
	Consumers     []Client `json:"consumers,omitempty"` // at most [MaxConsumers]
	Onward        []string `json:"onward,omitempty"`    // the routers that got a copy; at most [MaxConsumers]
	Copies        int      `json:"copies"`
	ToQueue       bool     `json:"toQueue,omitempty"`       // the message goes to a queue or topic
	InTransaction bool     `json:"inTransaction,omitempty"` // the message is sent in a transaction
	FromQueue     bool     `json:"fromQueue,omitempty"`     // the message comes from a queue or subscription
	Forwarder     string   `json:"forwarder,omitempty"`     // the router of the queue whose forwardTo has sent the message, or ""

	TTL     *uint32 `json:"ttl,omitempty"` // the time to live in milliseconds; nil = none
	Group   string  `json:"group,omitempty"`
	Durable bool    `json:"durable,omitempty"`

	MessageID     string `json:"messageId,omitempty"`
	CorrelationID string `json:"correlationId,omitempty"`
	ReplyTo       string `json:"replyTo,omitempty"`
	Subject       string `json:"subject,omitempty"`
	Properties    string `json:"properties,omitempty"` // the application properties, as text that shows their types
	Body          string `json:"body,omitempty"`
	// Fingerprint is a checksum of the start of the bare message, which no router or broker changes.
	Fingerprint uint32 `json:"fingerprint"`

	Outcome string `json:"outcome"`
	Error   string `json:"error,omitempty"`
}

// A Client is a sender or a consumer.
type Client struct {
	Router    string `json:"router"`
	Container string `json:"container"`
	User      string `json:"user,omitempty"`
	Host      string `json:"host,omitempty"`
	Space     string `json:"-"` // the address space of the client's tenant; "" = none
}

// Outsider stands for the container id of a client outside the address space of a tap's tenant.
const Outsider = "(outsider)"

// forwardTo stands for the container id of a queue that forwards its messages.
const forwardTo = "(forwardTo)"

// clients returns the sender and the consumers.
func (l *Line) clients() (all []*Client) {
	if l.Sender != nil {
		all = append(all, l.Sender)
	}
	for i := range l.Consumers {
		all = append(all, &l.Consumers[i])
	}
	return all
}

// Within returns the line as the tenant with an address space may see it: without the identity of any other client.
func (l Line) Within(space string) Line {
	if l.Consumers = slices.Clone(l.Consumers); l.Sender != nil { // the lines of several taps share both
		l.Sender = new(*l.Sender)
	}
	for _, c := range l.clients() {
		if c.Space != space {
			*c = Client{Router: c.Router, Container: Outsider}
		}
	}
	return l
}

// AttributeTo marks the clients of a line as those of the router that has reported it. A router
// describes only its own clients, and so cannot be trusted about any other. A forwarding queue
// then takes the place of the consumer in its own line, and of the sender in its target's line.
func (l *Line) AttributeTo(router string) {
	for _, c := range l.clients() {
		c.Router = router
	}
	switch {
	case l.Forwarder == "":
	case l.FromQueue:
		l.Consumers = []Client{{Router: router, Container: forwardTo}}
	default:
		l.Sender = &Client{Router: l.Forwarder, Container: forwardTo}
	}
}

// Limits of a line. The sizes are in bytes.
const (
	MaxConsumers = 8

	maxField         = 256
	fingerprintBytes = 4096
	maxProperties    = 1024
	maxDecodedBody   = 4096     // the most bytes that are decoded of a body that is neither text nor binary
	maxDecodedMap    = 16 << 10 // the most bytes that are decoded of the application properties
)

// Cut returns a client's text as valid UTF-8 that fits a field of a line.
func Cut(text string) string { return cutTo(text, maxField) }

func cutTo(text string, size int) string {
	if len(text) > size {
		text = safetext.Truncate(text, size) + "..."
	}
	return strings.Clone(safetext.Valid(text))
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Describe sets the fields that come from the encoded message, as far as that has arrived and is
// valid. withBody adds the application properties and the body. It retains no part of message.
func (l *Line) Describe(message []byte, isComplete, withBody bool) {
	s, _ := amqp.WalkMessage(message, amqp.DepthApplicationProperties, isComplete)
	bare := message[max(s.Header.End, s.DeliveryAnnotations.End, s.MessageAnnotations.End):]
	l.Fingerprint = crc32.Checksum(bare[:min(len(bare), fingerprintBytes)], castagnoli)
	var h amqp.Header
	if s.Header.Present() {
		if _, err := h.Decode(message[s.Header.Start:s.Header.End]); err == nil {
			l.Durable = h.Durable
			if h.TTL.Set {
				l.TTL = new(h.TTL.V)
			}
		}
	}
	var p amqp.Properties
	if s.Properties.Present() {
		if _, err := p.Decode(message[s.Properties.Start:s.Properties.End]); err == nil {
			l.MessageID, l.CorrelationID, l.ReplyTo, l.Subject = idText(p.MessageID), idText(p.CorrelationID), Cut(p.ReplyTo.V), Cut(p.Subject.V)
			l.Group = Cut(p.GroupID.V)
		}
	}
	if !withBody {
		return
	}
	l.Body = bodyText(message[s.End:])
	if at := s.ApplicationProperties; at.Present() {
		l.Properties = propertiesText(message[at.Start:at.End])
	}
}

// propertiesText returns the encoded section of application properties as text. It cuts each long
// string, so that one value does not hide the others.
func propertiesText(section []byte) string {
	v, _, _ := amqp.DecodeValue(section[:min(len(section), maxDecodedMap)]) // an error leaves no map
	described, _ := v.(amqp.Described)
	properties, isValid := described.Value.(amqp.Map)
	if !isValid {
		return "(large or invalid)"
	}
	for i, e := range properties {
		if text, ok := e.Value.(string); ok {
			properties[i].Value = Cut(text)
		}
	}
	return cutTo(notation(properties), maxProperties)
}

// idText returns a message id or correlation id as text, which differs for ids of different types.
// Confusing those types is a common reason why a reply is not recognized.
func idText(id any) string {
	switch id := id.(type) {
	case nil:
		return ""
	case string:
		return Cut(id)
	case []byte:
		return Cut("binary:" + hex.EncodeToString(id[:min(len(id), maxField)]))
	case amqp.UUID:
		return fmt.Sprintf("uuid:%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
	case uint64:
		return fmt.Sprint("ulong:", id)
	}
	return Cut(fmt.Sprintf("%T:%v", id, id))
}

// bodyText returns the start of an encoded body as text. The body may be incomplete.
func bodyText(body []byte) string {
	const descriptorSize = 3 // of a section, in the usual encoding
	if len(body) <= descriptorSize {
		return ""
	}
	value := body[descriptorSize:]
	start, size := 0, 0
	switch code := value[0]; {
	case code&0xf0 == 0xa0 && len(value) >= 2: // a short binary, string or symbol
		start, size = 2, int(value[1])
	case code&0xf0 == 0xb0 && len(value) >= 5:
		start, size = 5, int(min(binary.BigEndian.Uint32(value[1:]), maxField+1))
	default:
		return structuredText(value)
	}
	return Cut(string(value[start:min(start+size, len(value))]))
}

// structuredText returns an encoded value that is neither text nor binary as text.
func structuredText(value []byte) string {
	v, _, err := amqp.DecodeValue(value[:min(len(value), maxDecodedBody)])
	if err != nil {
		return "(a large or invalid structured body)"
	}
	return Cut(notation(v))
}

// notation writes a decoded value much as JSON does.
func notation(v any) string {
	var parts []string
	switch v := v.(type) {
	case nil:
		return "null"
	case string, []byte, amqp.Symbol:
		return fmt.Sprintf("%q", v)
	case amqp.List:
		for _, item := range v {
			parts = append(parts, notation(item))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case amqp.Map:
		for _, e := range v {
			parts = append(parts, notation(e.Key)+": "+notation(e.Value))
		}
		return "{" + strings.Join(parts, ", ") + "}"
	}
	return fmt.Sprint(v)
}
