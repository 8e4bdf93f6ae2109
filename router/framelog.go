package router

import (
	"fmt"
	"strings"

	"qdrouter/amqp"
	"qdrouter/router/internal/frametext"
)

// traceFrame writes one frame to the PROTOCOL log (CFG G12).
func (c *Conn) traceFrame(out bool, channel uint16, p amqp.Performative, payload []byte) {
	arrow := "<-"
	if out {
		arrow = "->"
	}
	text := fmt.Sprintf("[C%d]:FRAME: %d %s ", c.opts.ID, channel, arrow)
	if p == nil {
		text += "(EMPTY FRAME)"
	} else {
		text += frametext.Performative(p)
	}
	if len(payload) > 0 {
		shown := frametext.MaskPasswords(payload[:min(len(payload), maxTracedPayload+1)])
		text += fmt.Sprintf(" (%d) %s", len(payload), frametext.Quote(shown, maxTracedPayload))
	}
	c.r.opts.Log.Log("PROTOCOL", Trace, text)
}

// maxTracedPayload is how many bytes of a payload are logged.
const maxTracedPayload = 1024

// SetTrace turns the frame trace of one connection on or off, regardless of the PROTOCOL log level
// (CFG G6). It returns ErrNotFound for an unknown id, and refuses to trace a connection on a
// listener of role broker.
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

// SetProtocolTrace turns the frame trace of all current and future connections on or off.
func (r *Router) SetProtocolTrace(on bool) {
	if r.traceAll.Swap(on) == on {
		return
	}
	for _, c := range r.allConns() {
		c.trace.Store(on)
	}
}

// applyProtocolTrace turns on the frame trace of a new connection if SetProtocolTrace has turned it
// on for all.
func (r *Router) applyProtocolTrace(c *Conn) {
	if r.traceAll.Load() {
		c.trace.Store(true)
		c.locked.eng.Trace = c.traceFrame
	}
}

// UnknownMessageComponents returns the words of a messageLoggingComponents value that name no
// component.
func UnknownMessageComponents(components string) (unknown []string) {
	for word := range strings.SplitSeq(components, ",") {
		word = strings.TrimSpace(word)
		if word != "" && word != "none" && frametext.ParseMessageFields(word) == 0 {
			unknown = append(unknown, word)
		}
	}
	return unknown
}

// logMessage logs a received or sent message, if the connection is configured to. payload is the
// part of the message that has arrived.
func (c *Conn) logMessage(verb, link, source, target string, payload []byte, complete bool) {
	if c.messageLog == 0 || !c.r.opts.Log.Enabled("MESSAGE", Trace) {
		return
	}
	s, err := amqp.WalkMessage(payload, amqp.DepthApplicationProperties, complete)
	if err != nil && err != amqp.ErrNeedMore { // an incomplete message is logged with the sections that are complete
		return
	}
	c.r.logf("MESSAGE", Trace, "[C%d]: %s Message{%s} on link '%s' (%s -> %s)",
		c.opts.ID, verb, c.messageLog.Format(payload, &s), link, source, target)
}
