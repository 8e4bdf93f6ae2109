package router

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
)

// tracer keeps the spans of a rig.
type tracer struct {
	mu    sync.Mutex
	spans []*Span
	on    *Tracing
}

func (g *rig) traced(share float64) *tracer {
	t := &tracer{}
	t.on = &Tracing{Share: share, Done: func(s *Span) {
		t.mu.Lock()
		t.spans = append(t.spans, s)
		t.mu.Unlock()
	}}
	g.r.SetTracing(t.on)
	return t
}

// take returns the spans that have ended, as text.
func (t *tracer) take() (list []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.spans {
		text := fmt.Sprintf("%s to %v %s", s.Address, s.To, s.Outcome)
		if s.Reason != "" {
			text += " (" + s.Reason + ")"
		}
		for _, w := range s.Waits {
			text += fmt.Sprintf(", %s of %s", w.Why, w.For)
		}
		list = append(list, text)
	}
	t.spans = nil
	return list
}

const testParent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

func withProperties(body string, properties ...amqp.MapEntry) []byte {
	m := amqp.Message{ApplicationProperties: properties, Body: body}
	return m.Append(nil)
}

func traced(body string) []byte {
	return withProperties(body, amqp.MapEntry{Key: "traceparent", Value: testParent})
}

// calledBy sets a peer's container id.
func calledBy(container string) func(*ConnOptions, *amqp.ConnConfig) {
	return func(_ *ConnOptions, c *amqp.ConnConfig) { c.ContainerID = container }
}

// A traced message has one span, which records its receivers, its outcome and its waits.
func TestSpanRecordsOutcomeAndWaits(t *testing.T) {
	refusal := amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{Condition: "x:no", Description: "not today"}))
	tests := []struct {
		name    string
		address string
		do      func(g *rig, s, r *end)
		want    string
	}{
		{"accepted", "a", func(g *rig, s, r *end) {
			r.grant(1)
			s.transfer(&amqp.OutDelivery{}, traced("x"))
			g.run()
			r.sendDisposition(0, 0, amqp.StateAccepted, true)
		}, "a to [peer-2] accepted"},
		{"rejected", "a", func(g *rig, s, r *end) {
			r.grant(1)
			s.transfer(&amqp.OutDelivery{}, traced("x"))
			g.run()
			r.sendDisposition(0, 0, refusal, true)
		}, "a to [peer-2] rejected (x:no: not today)"},
		{"settled by its sender", "a", func(g *rig, s, r *end) { r.grant(1); s.transfer(&amqp.OutDelivery{Settled: true}, traced("x")) }, "a to [peer-2] "},
		{"no credit", "a", func(g *rig, s, r *end) {
			s.transfer(&amqp.OutDelivery{}, traced("x"))
			g.run()
			time.Sleep(minWait)
			r.grant(1)
			r.sendDisposition(0, 0, amqp.StateAccepted, true)
		}, "a to [peer-2] accepted, no credit of peer-2"},
		{"settled, no credit", "a", func(g *rig, s, r *end) {
			s.transfer(&amqp.OutDelivery{Settled: true}, traced("x"))
			g.run()
			time.Sleep(minWait)
			r.grant(1)
		}, "a to [peer-2] , no credit of peer-2"},
		{"receiver lost", "a", func(g *rig, s, r *end) {
			s.transfer(&amqp.OutDelivery{}, traced("x"))
			g.run()
			time.Sleep(minWait)
			r.close()
		}, "a to [peer-2] released, no credit of peer-2"},
		{"settled, receiver lost", "a", func(g *rig, s, r *end) {
			s.transfer(&amqp.OutDelivery{Settled: true}, traced("x"))
			g.run()
			time.Sleep(minWait)
			r.close()
		}, "a to [peer-2] , no credit of peer-2"},
		{"sender lost", "a", func(g *rig, s, r *end) {
			r.grant(1)
			s.transfer(&amqp.OutDelivery{}, traced("x"))
			g.run()
			s.close()
			r.close()
		}, "a to [peer-2] "},
		{"long", "a", func(g *rig, s, r *end) {
			r.grant(1)
			s.transfer(&amqp.OutDelivery{}, traced(string(bytes.Repeat([]byte("x"), 3*streamThreshold))))
			g.run()
			r.sendDisposition(0, 0, amqp.StateAccepted, true)
		}, "a to [peer-2] accepted"},
		{"multicast", "many", func(g *rig, s, r *end) {
			r.grant(1)
			s.transfer(&amqp.OutDelivery{}, traced("x"))
			g.run()
			r.sendDisposition(0, 0, amqp.StateAccepted, true)
		}, "many to [peer-2] accepted"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			g := newRig(t, nil, AddressConfig{Prefix: "many", Distribution: Multicast})
			spans := g.traced(1)
			s, r := g.peer(calledBy("peer-1")).sender(tt.address), g.peer(calledBy("peer-2")).receiver(tt.address, 0)
			g.run()
			tt.do(g, s, r)
			g.run()
			if got := spans.take(); len(got) != 1 || got[0] != tt.want {
				t.Errorf("spans %q, want %q", got, tt.want)
			}
			if n := spans.on.open.Load(); n != 0 {
				t.Errorf("%d spans have not ended", n)
			}
		})
	}
}

// The trace context is found wherever clients put it, and an unsampled trace is ignored.
func TestTraceContextOfClients(t *testing.T) {
	annotated := func(key, inner, value string) []byte {
		m := amqp.Message{MessageAnnotations: amqp.Map{{Key: amqp.Symbol(key), Value: amqp.Map{{Key: inner, Value: value}}}}, Body: "x"}
		return m.Append(nil)
	}
	entry := func(value any) []byte { return withProperties("x", amqp.MapEntry{Key: "traceparent", Value: value}) }
	const sampled = "0af7651916cd43dd8448eb211c80319c b7ad6b7169203331"
	tests := []struct {
		name    string
		message []byte
		want    string
	}{
		{"W3C", traced("x"), sampled},
		{"among others", withProperties("x", amqp.MapEntry{Key: "n", Value: int32(1)}, amqp.MapEntry{Key: "traceparent", Value: testParent}), sampled},
		{"Proton for C++", annotated("x-opt-qpid-tracestate", "traceparent", testParent), sampled},
		{"Proton for Python", annotated("x-opt-qpid-tracestate", "uber-trace-id", "af7651916cd43dd8448eb211c80319c:b7ad6b7169203331:0:1"), sampled},
		{"Hono", annotated("x-opt-trace-context", "traceparent", testParent), sampled},
		{"not sampled", entry(testParent[:len(testParent)-1] + "0"), ""},
		{"of a later version", entry("01-" + testParent[3:] + "-more"), sampled},
		{"extra fields in this version", entry(testParent + "-more"), ""},
		{"no trace", entry("00-00000000000000000000000000000000-b7ad6b7169203331-01"), ""},
		{"not hexadecimal", entry("00-0af7651916cd43dd8448eb211c80319x-b7ad6b7169203331-01"), ""},
		{"truncated", entry(testParent[:40]), ""},
		{"a number", entry(int32(7)), ""},
		{"in the body", plain("traceparent " + testParent), ""},
		{"another annotation", annotated("x-opt-mine", "traceparent", testParent), ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s, err := amqp.WalkMessage(tt.message, amqp.DepthApplicationProperties, true)
			if err != nil {
				t.Fatal(err)
			}
			got := ""
			if c, ok := findTraceContext(tt.message, &s); ok {
				got = hex.EncodeToString(c.Trace[:]) + " " + hex.EncodeToString(c.Parent[:])
			}
			if got != tt.want {
				t.Errorf("context %q, want %q", got, tt.want)
			}
		})
	}
}

// Only the trace id decides whether a router reports a trace.
func TestShareOfTraces(t *testing.T) {
	half := &Tracing{Share: 0.5}
	for last, want := range map[byte]bool{0: true, 0x7f: true, 0x80: false, 0xff: false} {
		if got := half.samples([16]byte{8: 0xff, 9: last}); got != want {
			t.Errorf("share 0.5, trace id whose random part starts with %#x: sampled %v, want %v", last, got, want)
		}
	}
	if all := (&Tracing{Share: 1}); !all.samples([16]byte{8: 0xff, 9: 0xff, 10: 0xff, 11: 0xff, 12: 0xff, 13: 0xff, 14: 0xff, 15: 0xff}) {
		t.Error("a share of 1 did not sample a trace")
	}
}
