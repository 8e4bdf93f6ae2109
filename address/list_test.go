package address

import (
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// The addresses that a vhost's lists allow (CFG P19).
func TestList(t *testing.T) {
	tests := []struct {
		items, address, user string
		want                 bool
	}{
		{"public,private", "public", "u", true},
		{"public,private", "publi", "u", false},
		{"public,private", "", "u", false},
		{"tmp*", "tmp", "u", true},
		{"tmp*", "tmpX", "u", true},
		{"tmp*", "tm", "u", false},
		{"tmp*,tmpX*,a*,b*", "tmpXY", "u", true},
		{"tmp*,a*,b*", "c", "u", false},
		{"tmp*,tmpX*", "tmpY", "u", true},
		{"a*,ab*,abc*,abd*", "ac", "u", true},
		{"ab*,abc*", "ac", "u", false},
		{"a,b*,*", "anything/at.all", "u", true},
		{"*", "", "u", false},
		{"a*b", "a*b", "u", true},
		{"a*b", "axb", "u", false},
		{"q.${user}", "q.joe", "joe", true},
		{"q.${user}", "q.joe", "jo", false},
		{"q.${user}.in", "q.joe.in", "joe", true},
		{"q.${user}.*", "q.joe.x", "joe", true},
		{"q.${user}.*", "q.joe.eu.x", "joe.eu", false}, // that is joe's
		{"${user}.in.*", "joe.in.in.x", "joe.in", false},
		{"${user}/*", "joe/eu/x", "joe/eu", false},
		{"${user}/*", "joe@example.com/x", "joe@example.com", true},
		{"q.${user}", "q.joe.eu", "joe.eu", true},
		{"q.${user}", "q.joes", "joe*", false}, // a user name is not a pattern
		{"${user}*", "secret", "", false},      // an empty user name matches nothing
		{"${user}${user}", "joejoe", "joe", false},

		// A scheme in front of an address does not change who may use it.
		{"amqp:/x", "amqp:/x", "u", true},
		{"x", "amqp:/x", "u", false},
		{"a*", "amqp:/secret", "u", false},
		{"a*", "amqp:/abc", "u", true},
		{"${user}*", "amqp:/secret", "a", false},
		{"a*,amqp:/x*", "amqp:/xy", "u", true},
		{"amqp:/x*,amqp:/xyz*", "amqp:/xyy", "u", true},
		{"amqp:/_topo/*", "amqp:/_topo/0/R/temp.x", "u", true},
		{"*", "amqp:/_topo/0/R/temp.x", "u", true},
		{"topic*", "topic://news", "u", true},

		// The name must match as well as the text.
		{"jobs.*", "jobs.x:/jobs.x:/payroll", "u", false},
		{"jobs.*", "jobs.", "u", false},
		{"topic://news*", "topic://news/payroll", "u", false},
		{"${user}", "x:/payroll", "x:/payroll", false},
		{"mail.${user}", "mail.bob.", "bob.", false},
		{"/queue/x/", "/queue/x/", "u", true},
	}
	for _, tt := range tests {
		if got := NewList(strings.Split(tt.items, ",")).Has(tt.address, tt.user); got != tt.want {
			t.Errorf("%s has %q of user %q: %v, want %v", tt.items, tt.address, tt.user, got, tt.want)
		}
	}
}

// A list allows exactly the addresses that its items allow individually.
func TestListIsItsItems(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		items := rapid.SliceOf(rapid.StringMatching(`[ab:]{0,4}\*?`)).Draw(t, "items")
		address := rapid.StringMatching(`[ab:]{1,5}`).Draw(t, "address")
		want := false
		for _, item := range items {
			want = want || NewList([]string{item}).Has(address, "u")
		}
		if got := NewList(items).Has(address, "u"); got != want {
			t.Fatalf("%q has %q: %v, want %v", items, address, got, want)
		}
	})
}

// The addresses that a vhost's patterns allow (CFG P20).
func TestPatternList(t *testing.T) {
	tests := []struct {
		items, address, user string
		want                 bool
	}{
		{"x/*/y", "x.1.y", "u", true},
		{"x/*/y", "x.y", "u", false},
		{"x/#", "x", "u", true},
		{"x/#", "x/1/2", "u", true},
		{"*", "one", "u", true},
		{"*,a.b", "a/b", "u", true},
		{"*", "a/b", "u", false},
		{"#", "", "u", false},
		{"${user}", "joe", "joe", true},
		{"${user}.#", "joe/x", "joe", true},
		{"${user}.#", "joes/x", "joe", false},
		{"${user}.#", "joe.eu.x", "joe.eu", false}, // that is joe's
		{"${user}.#", "joe/eu.x", "joe/eu", false},
		{"#.${user}", "x.eu.joe", "eu.joe", false},
		{"${user}/in", "C=DE/in", "C=DE", true},
		{"${user}/in", "a.b/in", "a.b", true}, // a name may have separators in it
		{"*/${user}", "in/a.b", "a.b", true},
		{"*/${user}", "in/xa.b", "a.b", false},
		{"${user}/#", "/secret", "", false},
		{"x${user}", "xjoe", "joe", false},

		{"*/secret", "amqp:/secret", "u", false},
		{"amqp:/*", "amqp:/x", "u", true},
		{"#", "amqp:/x", "u", true},
		{"*", "amqp:/x", "u", false},
	}
	for _, tt := range tests {
		if got := NewPatternList(strings.Split(tt.items, ",")).Has(tt.address, tt.user); got != tt.want {
			t.Errorf("%s has %q of user %q: %v, want %v", tt.items, tt.address, tt.user, got, tt.want)
		}
	}
	if (*List)(nil).Has("a", "u") {
		t.Error("a nil list allows an address")
	}
}

func BenchmarkList(b *testing.B) {
	l := NewList([]string{"orders.*", "public", "private", "q.${user}", "$management"})
	b.ReportAllocs()
	for b.Loop() {
		if !l.Has("q.joe", "joe") {
			b.Fatal("the list does not allow q.joe for the user joe")
		}
	}
}
