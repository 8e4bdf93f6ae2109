package management

import (
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/internal/base/safetext"
)

// A Request is one management request as its message carries it (MG 2.1).
type Request struct {
	ReplyTo       string // a request without a reply address is not executed (MG 2.2)
	CorrelationID any    // echoed with its type: string, binary, ulong, uuid or nil
	Properties    amqp.Map
	Body          any // the value of the body's one amqp-value section, else nil
	From          Asker

	internal bool // the agent issued the request, with runInternalOp
	forQueue bool // the agent issued the request on behalf of an embedded queue
	force    bool // a CREATE may give a name a second meaning

	namesRouter bool      // the message's field "to" selects a router
	envelope    *envelope // set if another agent has forwarded the request

	requester *access.Requester  // nil until Handle, unless the request came with one
	send      func(reply []byte) // sends the reply to a restricted requester; nil means Core.Send
}

// A Response is the outcome of a Request.
type Response struct {
	Status      int
	Description string
	Body        any // an AMQP value, or a *page not yet encoded
}

// decodeRequest decodes a request message. The error is the *amqp.Error with which to reject the delivery.
func decodeRequest(message []byte) (Request, error) {
	m, err := amqp.DecodeMessage(message)
	if err != nil {
		return Request{}, err
	}
	req := Request{Properties: m.ApplicationProperties}
	if m.Properties != nil {
		req.ReplyTo = m.Properties.ReplyTo.V
		req.CorrelationID = m.Properties.CorrelationID
		req.namesRouter = access.NamesRouter(address.NameOf(m.Properties.To.V))
	}
	// Data and sequence bodies count as no body. An operation that needs a map reports the error itself (MG 2.1).
	if m.BodyKind == amqp.BodyValue {
		req.Body = m.Body
	}
	return req, nil
}

// propertiesOf returns the properties section of a message, or the zero value. It decodes nothing else.
func propertiesOf(message []byte) (p amqp.Properties) {
	if s, err := amqp.WalkMessage(message, amqp.DepthProperties, true); err == nil {
		if _, err := p.Decode(message[s.Properties.Start:s.Properties.End]); err != nil {
			return amqp.Properties{}
		}
	}
	return p
}

// isDirected reports whether the client has chosen this router for the request.
func (r *Request) isDirected() bool { return r.namesRouter || r.requester.Directed }

// replyHeader is the encoded header section of a reply, with only durable = false (MG 2.2).
var replyHeader = []byte{0x00, 0x53, 0x70, 0xc0, 0x02, 0x01, 0x42}

// append appends the reply message for req to b, and charges the encoding of a table to memory.
func (r *Response) append(b []byte, req *Request, memory *requestMemory) []byte {
	start := len(b)
	b = append(b, replyHeader...)
	m := amqp.Message{
		Properties: &amqp.Properties{
			To:            amqp.Some(req.ReplyTo),
			CorrelationID: req.CorrelationID,
		},
		ApplicationProperties: amqp.Map{
			{Key: "statusCode", Value: int32(r.Status)},
			{Key: "statusDescription", Value: safetext.Valid(safetext.Redact(r.Description))},
		},
		BodyKind: amqp.BodyNone,
	}
	b = append(m.Append(b), 0x00, 0x53, amqp.CodeValue)
	body := len(b)
	p, ok := r.Body.(*page)
	if !ok {
		b = amqp.AppendValue(b, r.Body)
		repairText(b[body:])
		return b
	}
	reply, err := p.append(b, memory)
	if err != nil {
		refusal := coreFailure(opQuery, err)
		return refusal.append(slices.Clip(b[:start]), req, memory)
	}
	repairText(reply[body:])
	return reply
}

// text returns an application property as text: a string or symbol unchanged, or a number in decimal. It returns "" for absent,
// null and structured values (MG 2.1).
func (r *Request) text(key string) string {
	v, _ := r.Properties.Get(key)
	return scalarText(v)
}

// has reports whether an application property is present and not null.
func (r *Request) has(key string) bool {
	v, ok := r.Properties.Get(key)
	return ok && v != nil
}

// integer returns an application property that is an AMQP integer of any width or a numeric string. ok is false if it is absent or
// null. Any other value is a bad request.
func (r *Request) integer(key string) (n int64, ok bool, err error) {
	v, _ := r.Properties.Get(key)
	switch v := fromAMQP(v).(type) {
	case nil:
		return 0, false, nil
	case int64:
		return v, true, nil
	case string:
		n, msg := config.ParseInt(v)
		if msg != "" {
			return 0, false, badRequest("property %q is not a number: %s", key, msg)
		}
		return n, true, nil
	}
	return 0, false, badRequest("property %q is not a number", key)
}

// bodyMap returns the body as a map from attribute name to Go value. If the body is absent or not a map, the result is an error if
// needed is set, and otherwise an empty map.
func (r *Request) bodyMap(needed bool) (map[string]any, error) {
	m, ok := r.Body.(amqp.Map)
	if !ok {
		if needed {
			return nil, badRequest("the body must be a map of attributes")
		}
		return map[string]any{}, nil
	}
	attrs := make(map[string]any, len(m))
	for _, e := range m {
		key, ok := keyText(e.Key)
		if !ok {
			return nil, badRequest("the body has an attribute name that is not a string: %v", e.Key)
		}
		attrs[key] = fromAMQP(e.Value)
	}
	return attrs, nil
}

// parseArguments validates and returns the operation's arguments: the application properties other than the standard ones.
func parseArguments(k *entityKind, op string, req *Request) (map[string]any, error) {
	args := map[string]any{}
	for _, p := range req.Properties {
		if key, _ := keyText(p.Key); !slices.Contains([]string{"operation", "type", "name", "identity", "locales"}, key) {
			args[key] = fromAMQP(p.Value)
		}
	}
	args, err := k.ParseArguments(op, args)
	if err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	return args, nil
}
