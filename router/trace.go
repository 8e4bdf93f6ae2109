package router

import (
	"fmt"
	"strings"
	"time"

	"qdrouter/amqp"
)

// traceFrame writes one frame to the PROTOCOL log (CFG G12).
func (c *Conn) traceFrame(out bool, channel uint16, p amqp.Performative, payload []byte) {
	arrow := "<-"
	if out {
		arrow = "->"
	}
	text := fmt.Sprintf("[C%d]:FRAME: %d %s ", c.o.ID, channel, arrow)
	if p == nil {
		text += "(EMPTY FRAME)"
	} else {
		text += performativeText(p)
	}
	if len(payload) > 0 {
		shown := maskPasswords(payload[:min(len(payload), maxTraced+1)])
		text += fmt.Sprintf(" (%d) %s", len(payload), printable(shown, maxTraced))
	}
	c.r.opts.Log.Log("PROTOCOL", Trace, text)
}

// maxTraced is how many octets of a payload are in the log.
const maxTraced = 1024

// printable shows octets, those that do not print as \xNN, up to max of them.
func printable(b []byte, max int) string {
	var s strings.Builder
	s.WriteByte('"')
	for i, x := range b {
		if i == max {
			s.WriteString("\"... (truncated)")
			return s.String()
		}
		if x < 0x20 || x > 0x7e || x == '"' || x == '\\' {
			fmt.Fprintf(&s, `\x%02x`, x)
		} else {
			s.WriteByte(x)
		}
	}
	s.WriteByte('"')
	return s.String()
}

// traceText gathers the fields of a performative that are present.
type traceText struct {
	b strings.Builder
	n int
}

func (t *traceText) field(name string, v any) {
	if t.n++; t.n > 1 {
		t.b.WriteString(", ")
	}
	t.b.WriteString(name + "=" + traceValue(v))
}

func (t *traceText) raw(name string, r amqp.Raw) {
	if r == nil {
		return
	}
	if v, err := r.Value(); err == nil {
		t.field(name, v)
	}
}

func optional[T any](t *traceText, name string, o amqp.Opt[T]) {
	if o.Set {
		t.field(name, o.V)
	}
}

func (t *traceText) err(e *amqp.Error) {
	if e != nil {
		t.field("error", amqp.Described{Descriptor: uint64(amqp.CodeError), Value: amqp.List{e.Condition, e.Description}})
	}
}

// traceValue renders a value as Proton's traces do.
func traceValue(v any) string {
	switch v := v.(type) {
	case nil:
		return "null"
	case bool:
		return fmt.Sprint(v)
	case string:
		return printable([]byte(v), 2047)
	case amqp.Symbol:
		for _, r := range v {
			if !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '-') {
				return ":" + printable([]byte(v), 2047)
			}
		}
		return ":" + string(v)
	case []byte:
		return "b" + printable(v, 2047)
	case uint8, uint16, uint32, uint64:
		return fmt.Sprintf("%#x", v)
	case amqp.Described:
		return fmt.Sprintf("@%s(%v) %s", descriptorName(v.Descriptor), v.Descriptor, traceValue(v.Value))
	case amqp.List:
		parts := make([]string, len(v))
		for i, x := range v {
			parts[i] = traceValue(x)
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case amqp.Array:
		parts := make([]string, len(v.Items))
		for i, x := range v.Items {
			parts[i] = traceValue(x)
		}
		return "@<>[" + strings.Join(parts, ", ") + "]"
	case amqp.Map:
		parts := make([]string, len(v))
		for i, e := range v {
			parts[i] = traceValue(e.Key) + "=" + traceValue(maskSecret(e))
		}
		return "{" + strings.Join(parts, ", ") + "}"
	}
	return fmt.Sprint(v)
}

func descriptorName(d any) string {
	code, _ := d.(uint64)
	switch code {
	case amqp.CodeError:
		return "error"
	case amqp.CodeReceived:
		return "received"
	case amqp.CodeAccepted:
		return "accepted"
	case amqp.CodeRejected:
		return "rejected"
	case amqp.CodeReleased:
		return "released"
	case amqp.CodeModified:
		return "modified"
	case amqp.CodeSource:
		return "source"
	case amqp.CodeTarget:
		return "target"
	}
	return fmt.Sprint(d)
}

func sourceText(s *amqp.Source) string {
	if s == nil {
		return "null"
	}
	var t traceText
	optional(&t, "address", s.Address)
	optional(&t, "durable", s.Durable)
	if s.ExpiryPolicy != "" {
		t.field("expiry-policy", s.ExpiryPolicy)
	}
	optional(&t, "timeout", s.Timeout)
	t.field("dynamic", s.Dynamic)
	t.raw("dynamic-node-properties", s.DynamicNodeProperties)
	if s.DistributionMode != "" {
		t.field("distribution-mode", s.DistributionMode)
	}
	t.raw("filter", s.Filter)
	t.raw("outcomes", s.Outcomes)
	t.raw("capabilities", s.Capabilities)
	return "@source(40) [" + t.b.String() + "]"
}

func targetText(s *amqp.Target) string {
	if s == nil {
		return "null"
	}
	var t traceText
	optional(&t, "address", s.Address)
	optional(&t, "durable", s.Durable)
	if s.ExpiryPolicy != "" {
		t.field("expiry-policy", s.ExpiryPolicy)
	}
	optional(&t, "timeout", s.Timeout)
	t.field("dynamic", s.Dynamic)
	t.raw("dynamic-node-properties", s.DynamicNodeProperties)
	t.raw("capabilities", s.Capabilities)
	return "@target(41) [" + t.b.String() + "]"
}

func performativeText(p amqp.Performative) string {
	var t traceText
	name, code := "", 0
	switch p := p.(type) {
	case *amqp.Open:
		name, code = "open", amqp.CodeOpen
		t.field("container-id", p.ContainerID)
		optional(&t, "hostname", p.Hostname)
		optional(&t, "max-frame-size", p.MaxFrameSize)
		optional(&t, "channel-max", p.ChannelMax)
		optional(&t, "idle-time-out", p.IdleTimeout)
		t.raw("offered-capabilities", p.OfferedCapabilities)
		t.raw("desired-capabilities", p.DesiredCapabilities)
		t.raw("properties", p.Properties)
	case *amqp.Begin:
		name, code = "begin", amqp.CodeBegin
		optional(&t, "remote-channel", p.RemoteChannel)
		t.field("next-outgoing-id", p.NextOutgoingID)
		t.field("incoming-window", p.IncomingWindow)
		t.field("outgoing-window", p.OutgoingWindow)
		optional(&t, "handle-max", p.HandleMax)
	case *amqp.Attach:
		name, code = "attach", amqp.CodeAttach
		t.field("name", p.Name)
		t.field("handle", p.Handle)
		t.field("role", bool(p.Role))
		optional(&t, "snd-settle-mode", p.SndSettleMode)
		optional(&t, "rcv-settle-mode", p.RcvSettleMode)
		t.n++
		t.b.WriteString(", source=" + sourceText(p.Source))
		if p.Coordinator != nil {
			t.b.WriteString(", target=@coordinator(48) []")
		} else {
			t.b.WriteString(", target=" + targetText(p.Target))
		}
		optional(&t, "initial-delivery-count", p.InitialDeliveryCount)
		optional(&t, "max-message-size", p.MaxMessageSize)
		t.raw("properties", p.Properties)
	case *amqp.Flow:
		name, code = "flow", amqp.CodeFlow
		optional(&t, "next-incoming-id", p.NextIncomingID)
		t.field("incoming-window", p.IncomingWindow)
		t.field("next-outgoing-id", p.NextOutgoingID)
		t.field("outgoing-window", p.OutgoingWindow)
		optional(&t, "handle", p.Handle)
		optional(&t, "delivery-count", p.DeliveryCount)
		optional(&t, "link-credit", p.LinkCredit)
		optional(&t, "available", p.Available)
		t.field("drain", p.Drain)
		if p.Echo {
			t.field("echo", true)
		}
	case *amqp.Transfer:
		name, code = "transfer", amqp.CodeTransfer
		t.field("handle", p.Handle)
		optional(&t, "delivery-id", p.DeliveryID)
		if p.DeliveryTag != nil {
			t.field("delivery-tag", p.DeliveryTag)
		}
		optional(&t, "message-format", p.MessageFormat)
		optional(&t, "settled", p.Settled)
		if p.More {
			t.field("more", true)
		}
		t.raw("state", p.State)
		if p.Aborted {
			t.field("aborted", true)
		}
	case *amqp.Disposition:
		name, code = "disposition", amqp.CodeDisposition
		t.field("role", bool(p.Role))
		t.field("first", p.First)
		optional(&t, "last", p.Last)
		t.field("settled", p.Settled)
		t.raw("state", p.State)
	case *amqp.Detach:
		name, code = "detach", amqp.CodeDetach
		t.field("handle", p.Handle)
		t.field("closed", p.Closed)
		t.err(p.Error)
	case *amqp.End:
		name, code = "end", amqp.CodeEnd
		t.err(p.Error)
	case *amqp.Close:
		name, code = "close", amqp.CodeClose
		t.err(p.Error)
	}
	return fmt.Sprintf("@%s(%d) [%s]", name, code, t.b.String())
}

// SetTrace switches the frame trace of one connection, whatever the level of PROTOCOL (CFG G6).
func (r *Router) SetTrace(id uint64, on bool) error {
	r.connMu.Lock()
	c := r.conns[id]
	r.connMu.Unlock()
	switch {
	case c == nil && r.visitors.get(id) == nil:
		return ErrNotFound
	case c == nil && on:
		return errVisitorTrace
	case c == nil:
		return nil
	}
	c.trace.Store(on)
	return nil
}

// SetProtocolTrace switches the frame trace of all connections, those to come included.
func (r *Router) SetProtocolTrace(on bool) {
	if r.traceAll.Swap(on) == on {
		return
	}
	for _, c := range r.allConns() {
		c.trace.Store(on)
	}
}

func (r *Router) traceNew(c *Conn) {
	if r.traceAll.Load() {
		c.trace.Store(true)
		c.out.eng.Trace = c.traceFrame
	}
}

// messageLog is which fields of a message a connection logs (CFG G13).
type messageLog uint32

// messageFields are the components in the order they are logged.
var messageFields = [...]string{
	"message-id", "user-id", "to", "subject", "reply-to", "correlation-id", "content-type",
	"content-encoding", "absolute-expiry-time", "creation-time", "group-id", "group-sequence",
	"reply-to-group-id", "app-properties",
}

// parseMessageLog reads messageLoggingComponents; words it does not know are ignored.
func parseMessageLog(s string) messageLog {
	var set messageLog
	for _, word := range strings.Split(s, ",") {
		switch word = strings.TrimSpace(word); word {
		case "none":
			return 0
		case "all":
			return 1<<len(messageFields) - 1
		}
		for i, name := range messageFields {
			if name == word {
				set |= 1 << i
			}
		}
	}
	return set
}

// UnknownMessageComponents returns the words of a messageLoggingComponents value that name no component.
func UnknownMessageComponents(components string) (unknown []string) {
	for word := range strings.SplitSeq(components, ",") {
		if word = strings.TrimSpace(word); word != "" && word != "none" && parseMessageLog(word) == 0 {
			unknown = append(unknown, word)
		}
	}
	return unknown
}

// logMessage writes the line for a message received or sent, when it is wanted. payload is the
// whole message, or as much of it as has arrived.
func (c *Conn) logMessage(verb, link, source, target string, payload []byte, complete bool) {
	if c.messageLog == 0 || !c.r.opts.Log.Enabled("MESSAGE", Trace) {
		return
	}
	s, err := amqp.WalkMessage(payload, amqp.DepthApplicationProperties, complete)
	if err != nil && err != amqp.ErrNeedMore { // of a head that is cut off the sections before that
		return
	}
	c.r.logf("MESSAGE", Trace, "[C%d]: %s Message{%s} on link '%s' (%s -> %s)",
		c.o.ID, verb, c.messageText(payload, &s), link, source, target)
}

func (c *Conn) messageText(payload []byte, s *amqp.Sections) string {
	var p amqp.Properties
	if s.Properties.Present() {
		if _, err := p.Decode(payload[s.Properties.Start:s.Properties.End]); err != nil {
			return ""
		}
	}
	var parts []string
	add := func(i int, v any) {
		if c.messageLog&(1<<i) != 0 && v != nil {
			parts = append(parts, messageFields[i]+"="+messageValue(v))
		}
	}
	add(0, p.MessageID)
	if p.UserID != nil {
		add(1, p.UserID)
	}
	add(2, optString(p.To))
	add(3, optString(p.Subject))
	add(4, optString(p.ReplyTo))
	add(5, p.CorrelationID)
	if p.ContentType != "" {
		add(6, p.ContentType)
	}
	if p.ContentEncoding != "" {
		add(7, p.ContentEncoding)
	}
	if p.AbsoluteExpiryTime.Set {
		add(8, p.AbsoluteExpiryTime.V)
	}
	if p.CreationTime.Set {
		add(9, p.CreationTime.V)
	}
	add(10, optString(p.GroupID))
	if p.GroupSequence.Set {
		add(11, p.GroupSequence.V)
	}
	add(12, optString(p.ReplyToGroupID))
	if s.ApplicationProperties.Present() {
		if v, err := s.ApplicationProperties.Value(payload).Value(); err == nil {
			add(13, v)
		}
	}
	return strings.Join(parts, ", ")
}

func optString(o amqp.Opt[string]) any {
	if !o.Set {
		return nil
	}
	return o.V
}

// messageValue renders a value as the old router does.
func messageValue(v any) string {
	switch v := v.(type) {
	case bool:
		if v {
			return "T"
		}
		return "F"
	case string:
		return printable([]byte(v), 2047)
	case amqp.Symbol:
		return ":" + printable([]byte(v), 2047)
	case amqp.Timestamp:
		return time.UnixMilli(int64(v)).Format(`"2006-01-02 15:04:05.000 -0700"`)
	case []byte:
		return "b" + printable(v, 2047)
	case amqp.UUID:
		return fmt.Sprintf("%x-%x-%x-%x-%x", v[0:4], v[4:6], v[6:8], v[8:10], v[10:])
	case amqp.Map:
		parts := make([]string, len(v))
		for i, e := range v {
			parts[i] = messageValue(e.Key) + "=" + messageValue(maskSecret(e))
		}
		return "{" + strings.Join(parts, ", ") + "}"
	case amqp.List:
		parts := make([]string, len(v))
		for i, x := range v {
			parts[i] = messageValue(x)
		}
		return "[" + strings.Join(parts, ", ") + "]"
	}
	return fmt.Sprint(v)
}
