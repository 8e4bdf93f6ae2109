package address

import (
	"strings"
	"testing"
)

// TestPlain: scheme, host, one leading slash and one trailing dot or slash do not count
// (RT E40).
func TestPlain(t *testing.T) {
	for in, want := range map[string]string{
		"foo":                     "foo",
		"/foo":                    "foo",
		"foo/":                    "foo",
		"foo.":                    "foo",
		"amqp:/foo":               "foo",
		"amqp://h:1/foo":          "foo",
		"amqp://user@h/foo/":      "foo",
		"my-scheme:/foo/bar.":     "foo/bar",
		"a.b":                     "a.b",
		"a/b":                     "a/b",
		"//foo":                   "foo",
		"foo//":                   "foo",
		"foo/.":                   "foo",
		"a:/b://h//c:/d..":        "d",
		"amqp:/topic://news/":     "topic://news",
		"a:b":                     "a:b",
		"a/b:/c":                  "a/b:/c",
		"amqp:foo":                "amqp:foo",
		":/foo":                   ":/foo",
		"amqp:/_topo/0/R/temp.x":  "_topo/0/R/temp.x",
		"amqp://h":                "amqp://h",
		"topic://news":            "topic://news",
		"topic://news.":           "topic://news",
		"zz://orders/eu":          "eu",
		"zz://orders/":            "",
		"amqp:/":                  "",
		"/":                       "",
		".":                       "",
		"":                        "",
		strings.Repeat("x", 2019): strings.Repeat("x", 2019),
	} {
		if got := Plain(in); got != want {
			t.Errorf("Plain(%q) = %q, want %q", in, got, want)
		}
	}
}

// TestHomeKey: the classes of addresses and the keys that management shows (RT E41).
func TestHomeKey(t *testing.T) {
	tests := []struct {
		written string
		phase   byte
		edge    bool // resolved at an edge router
		want    Key  // "" = invalid
	}{
		{"x", '0', false, "M0x"},
		{"x", '3', false, "M3x"},
		{"amqp:/x", '0', false, "M0x"},
		{"amqp://h:1/x/", '0', false, "M0x"},
		{"a/b.c", '1', false, "M1a/b.c"},
		{"$management", '0', false, "M0$management"},
		{"_$temp.abc", '0', false, "M0_$temp.abc"},
		{"_local/x", '0', false, "Lx"},
		{"_local/x", '7', false, "Lx"},
		{"_local/a/b", '0', false, "La/b"},
		{"_topo/0/R/x", '0', false, "Lx"},
		{"_topo/all/R/x", '0', false, "Lx"},
		{"amqp:/_topo/0/R/$management", '0', false, "L$management"},
		{"_edge/R/x", '0', false, "Lx"},
		{"_topo/0/S/x", '0', false, "RS"},
		{"_topo/all/S/x/y", '0', false, "RS"},
		{"_topo/0/all/x", '0', false, "Tx"},
		{"_topo/all/all/x", '0', false, "Tx"},
		{"_topo/1/S/x", '0', false, "A1"},
		{"_topo/1/all/x", '0', false, "A1"},
		{"_edge/S/x", '0', false, "HS"},
		{"_topo/0/S/x", '0', true, "L_edge"},
		{"_topo/1/S/x", '0', true, "L_edge"},
		{"_topo/0/all/x", '0', true, "L_edge"},
		{"_topo/0/R/x", '0', true, "Lx"},
		{"_edge/S/x", '0', true, "L_edge"},
		{"_edge/R/x", '0', true, "Lx"},
		{"_other/x", '0', false, "M0_other/x"},
		{"_topo", '0', false, "M0_topo"},
		{"_local", '0', false, "M0_local"},
		{"", '0', false, ""},
		{"/", '0', false, ""},
		{"amqp://h/", '0', false, ""},
		{"topic://news", '1', false, "M1topic://news"},
		{"_topo/0//x", '0', false, ""},
		{"_edge//x", '0', false, ""},
	}
	for _, tt := range tests {
		home := Home{ID: "R", Area: "0", Edge: tt.edge}
		got, ok := home.Key(tt.written, tt.phase)
		if ok != (tt.want != "") || ok && got != tt.want {
			t.Errorf("edge %v: key of %q, %q = %q, %v, want %q", tt.edge, tt.written, tt.phase, got, ok, tt.want)
		}
	}
}

// TestKeyText: patterns see an address without its class and phase.
func TestKeyText(t *testing.T) {
	for key, want := range map[Key]string{"M0a/b": "a/b", "M9x": "x", "Lx": "x", "RS": "S", "Tx": "x"} {
		if got := key.Text(); got != want {
			t.Errorf("%q.Text() = %q, want %q", key, got, want)
		}
	}
}

// A pattern whose only wildcard is a trailing "#" has the key of a prefix (RT E41).
func TestRouteKey(t *testing.T) {
	for _, tt := range []struct {
		pattern Pattern
		in, out Key
		back    Pattern // the pattern that other routers derive from the key; "" = the same
	}{
		{"a.b/#", "Ca.b", "Da.b", ""},
		{"a.b.#", "Ca.b", "Da.b", "a.b/#"},
		{"a/*/b/#", "Ea/*/b/#", "Fa/*/b/#", ""},
		{"#", "E#", "F#", ""},
		{"a", "Ea", "Fa", ""},
		{"a#", "Ea#", "Fa#", ""},
		{"#/b/#", "E#/b/#", "F#/b/#", ""},
	} {
		if got := RouteKey(true, tt.pattern); got != tt.in {
			t.Errorf("key of %q, in: %q, want %q", tt.pattern, got, tt.in)
		}
		if got := RouteKey(false, tt.pattern); got != tt.out {
			t.Errorf("key of %q, out: %q, want %q", tt.pattern, got, tt.out)
		}
		want := tt.back
		if want == "" {
			want = tt.pattern
		}
		for in, key := range map[bool]Key{true: tt.in, false: tt.out} {
			if gotIn, got, ok := key.Route(); !ok || got != want || gotIn != in {
				t.Errorf("pattern of %q: %v %q %v, want %v %q", key, gotIn, got, ok, in, want)
			}
		}
	}
	for _, key := range []Key{"", "C", "M0a", "Ra", "Hx"} {
		if _, _, ok := key.Route(); ok {
			t.Errorf("%q is taken for a link route", key)
		}
	}
}
