package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestForwardToIsChecked(t *testing.T) {
	section := func(kind string) func(name, to string) string {
		return func(name, to string) string {
			return fmt.Sprintf("%s {\n name: %s\n forwardTo: %s\n}\n", kind, name, to)
		}
	}
	q, s := section("queue"), section("subscription")
	const rest, invalid = "topicTemplate {\n prefix: t\n}\nqueue {\n name: t.queue\n}\n", "cannot be the address"
	for _, tt := range []struct{ file, want string }{
		{q("a", "far"), ""},
		{q("a", "b") + q("b", "c") + q("d", "b"), ""},
		{s("t.a::s", "t.b") + s("t.b::s", "far"), ""},
		{s("t.*::s", "t.a.b"), ""},
		{s("t.*::s", "t.queue"), ""},
		{q("a", "/"), invalid},
		{q("a", "$management"), invalid},
		{q("a", "far/$management"), invalid},
		{q("a", "_topo/0/B/x"), invalid},
		{q("a", "_$qd.addr_lookup"), invalid},
		{q("a", "t/$sub/x"), invalid},
		{s("t::s", "_local/x"), invalid},
		{q("a", "$broker/R:b/queue/a"), invalid},
		{q("a", "t.*::s"), "is a wildcard"},
		{q("a", "t.*"), "is a wildcard"},
		{q("a", strings.Repeat("x", 5000)), "bytes"},
		{section("topic")("a", "b"), "forwardTo"},
		{"queueTemplate {\n prefix: a\n forwardTo: b\n}\n", "forwardTo"},
		{q("a", "amqp://host/a"), "('a' -> 'a')"},
		{q("a", "b") + q("b", "c") + q("c", "a") + q("d", "a"), "('a' -> 'b' -> 'c' -> 'a')"},
		{s("t::s", "t"), "('t::s' -> 't' -> 't::s')"},
		{s("t.*::s", "t.a"), "('t.*::s' -> 't.a' -> 't.*::s')"},
		{q("a", "t.a") + s("t.a::s", "a"), "('a' -> 't.a' -> 't.a::s' -> 'a')"},
	} {
		_, err := Parse("c.conf", FormatConf, []byte(tt.file+rest))
		got := fmt.Sprint(err)
		located := strings.Contains(got, "c.conf:3") && strings.Contains(got, "forwardTo")
		if (err == nil) != (tt.want == "") || (err != nil && !(located && strings.Contains(got, tt.want))) {
			t.Errorf("%.100q: got %v, want %q", tt.file, err, tt.want)
		}
	}
}
