package router

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/annotation"
)

const annotationsSection = "\x00\x53\x72"

// TestAnnotated: the user's entries come first and keep their order; the router's follow in a fixed order. The ingress is kept and
// the trace is extended (RT F80, F81).
func TestAnnotated(t *testing.T) {
	tests := []struct {
		name  string
		in    string // the message's annotations; "" = none
		to    string
		phase byte
		want  string
	}{
		{"no annotations", "", "q", 0,
			mapOf(sym("x-opt-qd.to"), str("q"), sym("x-opt-qd.ingress"), str("0/R"), sym("x-opt-qd.trace"), listOf(str("0/R")))},
		{"no address", "", "", 0,
			mapOf(sym("x-opt-qd.ingress"), str("0/R"), sym("x-opt-qd.trace"), listOf(str("0/R")))},
		{"phase", "", "q", 1,
			mapOf(sym("x-opt-qd.phase"), "\x54\x01", sym("x-opt-qd.to"), str("q"), sym("x-opt-qd.ingress"), str("0/R"), sym("x-opt-qd.trace"), listOf(str("0/R")))},
		{"user's", mapOf(sym("x-opt-user"), "\x54\x05", str("k"), str("v")), "q", 0,
			mapOf(sym("x-opt-user"), "\x54\x05", str("k"), str("v"), sym("x-opt-qd.to"), str("q"), sym("x-opt-qd.ingress"), str("0/R"), sym("x-opt-qd.trace"), listOf(str("0/R")))},
		{"from another router, followed by the user's (F83)",
			mapOf(sym("x-opt-qd.trace"), listOf(str("0/A"), str("0/B")), sym("x-opt-user"), "\x54\x05", sym("x-opt-qd.ingress"), str("0/A"), sym("x-opt-qd.to"), str("old"), str("k"), str("v")), "q", 0,
			mapOf(sym("x-opt-user"), "\x54\x05", str("k"), str("v"), sym("x-opt-qd.to"), str("q"), sym("x-opt-qd.ingress"), str("0/A"), sym("x-opt-qd.trace"), listOf(str("0/A"), str("0/B"), str("0/R")))},
		{"stream", mapOf(sym("x-opt-qd.stream"), "\x54\x01"), "q", 2,
			mapOf(sym("x-opt-qd.phase"), "\x54\x02", sym("x-opt-qd.stream"), "\x54\x01", sym("x-opt-qd.to"), str("q"), sym("x-opt-qd.ingress"), str("0/R"), sym("x-opt-qd.trace"), listOf(str("0/R")))},
		{"obsolete keys are dropped (F82)", mapOf(sym("x-opt-qd.class"), "\x54\x01", sym("x-opt-qd."), "\x54\x01"), "q", 0,
			mapOf(sym("x-opt-qd.to"), str("q"), sym("x-opt-qd.ingress"), str("0/R"), sym("x-opt-qd.trace"), listOf(str("0/R")))},
		{"a string key belongs to the user (IR 5.3)", mapOf(str("x-opt-qd.to"), str("mine"), str("x-opt-qd.trace"), "\x43"), "q", 0,
			mapOf(str("x-opt-qd.to"), str("mine"), str("x-opt-qd.trace"), "\x43", sym("x-opt-qd.to"), str("q"), sym("x-opt-qd.ingress"), str("0/R"), sym("x-opt-qd.trace"), listOf(str("0/R")))},
		{"empty trace", mapOf(sym("x-opt-qd.trace"), "\x45"), "", 0,
			mapOf(sym("x-opt-qd.ingress"), str("0/R"), sym("x-opt-qd.trace"), listOf(str("0/R")))},
	}
	for _, tt := range tests {
		var n annotation.Section
		if tt.in != "" {
			if e := n.Parse([]byte(tt.in), false); e != nil {
				t.Errorf("%s: %v", tt.name, e)
			}
		}
		want := []byte("before" + annotationsSection + tt.want)
		if got := n.AppendAnnotated([]byte("before"), []byte(tt.to), tt.phase, "0/R"); !bytes.Equal(got, want) {
			t.Errorf("%s: got\n%q, want\n%q", tt.name, got, want)
		}
	}
}

// TestStripped: only the user's entries remain. If there are none, the section is omitted (RT F81, F82).
func TestStripped(t *testing.T) {
	tests := []struct{ in, want string }{
		{mapOf(), ""},
		{mapOf(sym("x-opt-qd.to"), str("q"), sym("x-opt-qd.class"), "\x43", sym("x-opt-qd."), "\x43"), ""},
		{mapOf(sym("x-opt-user"), "\x54\x05"), annotationsSection + mapOf(sym("x-opt-user"), "\x54\x05")},
		{mapOf(sym("x-opt-qd.to"), "\x43", str("k"), str("v"), sym("x-opt-qd.trace"), "\x43", sym("x-opt-user"), "\x54\x05"),
			annotationsSection + mapOf(str("k"), str("v"), sym("x-opt-user"), "\x54\x05")},
	}
	for _, tt := range tests {
		var n annotation.Section
		if e := n.Parse([]byte(tt.in), true); e != nil {
			t.Errorf("%q: %v", tt.in, e)
		}
		if got := n.AppendStripped(nil); !bytes.Equal(got, []byte(tt.want)) {
			t.Errorf("%q: got %q, want %q", tt.in, got, []byte(tt.want))
		}
	}
}

// TestLongAnnotations: wide encodings, and sections beyond 255 bytes.
func TestLongAnnotations(t *testing.T) {
	long := strings.Repeat("v", 300)
	m := amqp.Map{
		{Key: amqp.Symbol("x-opt-" + strings.Repeat("k", 300)), Value: long},
		{Key: amqp.Symbol("x-opt-qd.to"), Value: long},
		{Key: amqp.Symbol("x-opt-qd.ingress"), Value: long},
		{Key: amqp.Symbol("x-opt-qd.trace"), Value: amqp.List{long, "0/B"}},
	}
	var n annotation.Section
	if e := n.Parse(amqp.AppendValue(nil, m), false); e != nil {
		t.Fatal(e)
	}
	if string(n.To) != long || string(n.Ingress) != long || n.Hops != 2 || n.UserEntries != 1 {
		t.Errorf("parsed a to-override of %d bytes, an ingress of %d bytes, %d hops and %d user entries; want the long values, 2 hops and 1 entry", len(n.To), len(n.Ingress), n.Hops, n.UserEntries)
	}
	v, err := amqp.Raw(n.AppendAnnotated(nil, []byte(long), 0, "0/R")).Value()
	d, _ := v.(amqp.Described)
	want := amqp.Map{m[0], m[1], m[2], {Key: m[3].Key, Value: amqp.List{long, "0/B", "0/R"}}}
	if err != nil || fmt.Sprint(d.Value) != fmt.Sprint(want) {
		t.Errorf("%v: got\n%v, want\n%v", err, d.Value, want)
	}
}

// TestInvalidAnnotations: the errors that a sender gets for invalid router annotations (RT E56). Stripped annotations are not
// validated (RT F81).
func TestInvalidAnnotations(t *testing.T) {
	tests := []struct{ in, want string }{
		{mapOf(sym("x-opt-qd.to"), "\x54\x01"), "to-override not a valid string type"},
		{mapOf(sym("x-opt-qd.to"), sym("q")), "to-override not a valid string type"},
		{mapOf(sym("x-opt-qd.ingress"), "\x43"), "ingress router not a string type"},
		{mapOf(sym("x-opt-qd.trace"), str("0/A")), "trace annotation is not a list"},
		{mapOf(sym("x-opt-qd.trace"), listOf(str("0/A"), "\x43")), "trace list contains non-string entries"},
	}
	for _, tt := range tests {
		var n annotation.Section
		e := n.Parse([]byte(tt.in), false)
		if e == nil || e.Condition != amqp.ErrCondInvalidField || e.Description != tt.want {
			t.Errorf("%q: %v, want %q", tt.in, e, tt.want)
		}
		n = annotation.Section{}
		if e := n.Parse([]byte(tt.in), true); e != nil || !n.HasRouterEntries || n.UserEntries != 0 {
			t.Errorf("%q when stripped: %v, %+v", tt.in, e, n)
		}
	}
	for _, in := range []string{"\xc1\x03\x01\x40\x40", "\x45"} { // an odd number of items; not a map
		for _, strip := range []bool{false, true} {
			var n annotation.Section
			if e := n.Parse([]byte(in), strip); e == nil || e.Condition != amqp.ErrCondInvalidField {
				t.Errorf("%q: %v", in, e)
			}
		}
	}
}

// TestPhaseRead: the phase annotation of another router is parsed, and an invalid one is ignored.
func TestPhaseRead(t *testing.T) {
	for in, want := range map[string]byte{"\x54\x03": 3, "\x54\x09": 9, "\x54\x0a": 0, "\x54\xff": 0, "\xa1\x013": 0, "\x71\x00\x00\x00\x07": 7,
		"\x50\x01": 1, "\x60\x00\x02": 2, "\x52\x03": 3, "\x80\x00\x00\x00\x00\x00\x00\x00\x04": 4, "\x55\x05": 5, "\x53\x16": address.FallbackPhase - '0'} {
		var n annotation.Section
		if e := n.Parse([]byte(mapOf(sym("x-opt-qd.phase"), in)), false); e != nil || n.Phase != want {
			t.Errorf("%q: %v, phase %d, want %d", in, e, n.Phase, want)
		}
	}
}

// TestMessagesWithCommonPrefix: each message in one read from another router reaches its own address with its own annotations,
// whether or not it starts with the same bytes as the previous message.
func TestMessagesWithCommonPrefix(t *testing.T) {
	g := newRig(t, longHelloMaxAge)
	from, _ := g.routerPeer("A")
	data := from.attach(amqp.RoleSender, amqp.Attach{Target: &amqp.Target{Capabilities: amqp.AppendSymbol(nil, capRouterData)}})
	ends := map[string]*end{"a": g.peer(nil).receiver("a", 10), "b": g.peer(nil).receiver("b", 10)}
	want := map[string]string{}
	for i, c := range []struct{ annotated, own, user, goes string }{
		{"a", "b", "1", "a"}, {"a", "b", "1", "a"}, {"a", "b", "2", "a"}, {"b", "a", "2", "b"}, {"", "a", "2", "a"}, {"", "b", "2", "b"},
	} {
		entries := []string{sym("x-opt-user"), str(c.user)}
		rest := string(addressed(c.own, fmt.Sprint(i)))
		want[c.goes] += annotationsSection + mapOf(entries...) + rest
		if c.annotated != "" {
			entries = append(entries, sym(annotation.KeyTo), str(c.annotated))
		}
		data.transfer(&amqp.OutDelivery{}, []byte(annotationsSection+mapOf(entries...)+rest))
	}
	g.run()
	for name, e := range ends {
		got := ""
		for _, d := range e.got {
			got += string(d.payload)
		}
		if got != want[name] {
			t.Errorf("%s got %q, want %q", name, got, want[name])
		}
	}
}
