package queuelink

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
)

func TestHostIsOneLiteralToken(t *testing.T) {
	const router, broker = "Router.A/#", "b: *"
	host := NewHost(router, broker)
	if strings.ContainsAny(string(host), "./*# ") {
		t.Errorf("host %q has a separator or a wildcard", string(host))
	}
	if r, b := host.Names(); r != router || b != broker {
		t.Errorf("names of %q are %q and %q", string(host), r, b)
	}
}

func TestAddressesAndRecordsKeepNamesLiteral(t *testing.T) {
	host := NewHost("A", "broker")
	for _, name := range []string{"orders", "a/b.c", "txn/x", "*", "#", "$queues/q/x"} {
		a := Address{Host: host, Queue: name}
		if got, ok := ParseAddress(a.String()); !ok || got != a {
			t.Errorf("address %q parses as %+v, %v", a, got, ok)
		}
		r := Record{Live, host, name}
		if got, ok := ParseRecord(r.String()); !ok || got != r {
			t.Errorf("record %q parses as %+v, %v", r, got, ok)
		}
	}
	for _, text := range []string{"", "$queues/", "$queues/q", "$queues/q/host", "$queues/q//name", "$queues/z/host/name", "$queues/h/host/name"} {
		if r, ok := ParseRecord(text); ok {
			t.Errorf("%q parses as the record %+v", text, r)
		}
	}
}

func TestLongestTemplateMatchesWholeWords(t *testing.T) {
	var templates Templates[string]
	for _, prefix := range []string{"acme", "acme2", "jobs", "jobs/big", "/queues/", "tmp-", "jobs.x_", "topic://news-"} {
		templates.Set(prefix, prefix)
	}
	for name, want := range map[string]string{
		"acme": "acme", "acme/a": "acme", "acme2/a": "acme2", "acme-eu": "", "jobs.big.1": "jobs/big", "jobs/bigger": "jobs",
		"queues/a": "/queues/", "tmp-1": "tmp-", "tmp": "", "jobs/x_1": "jobs.x_", "topic://news-eu": "topic://news-",
	} {
		if got, _ := templates.Match(name); got != want {
			t.Errorf("%q matches the template %q, want %q", name, got, want)
		}
	}
	templates.Remove("tmp-")
	if got, ok := templates.Match("tmp-1"); ok || templates.Len() != 7 {
		t.Errorf("after its removal the template %q matches, and %d are left", got, templates.Len())
	}
}

func TestTransactionIDNamesItsClient(t *testing.T) {
	client := NewClient()
	id := NewID(client)
	if got, ok := ClientOf(id); !ok || got != client || len(id) > 32 || id == NewID(client) {
		t.Errorf("id %q of client %q is read as that of %q, %v", id, client, got, ok)
	}
	if _, ok := ClientOf("txn-1"); ok {
		t.Error("a broker's id is taken for a router's")
	}
}

func TestCommandSurvivesEncoding(t *testing.T) {
	want := Command{Op: Resolve, ID: NewID(NewClient()), Work: 7, Since: NewPosition("journal", 42)}
	got, err := ParseCommand(want.Message())
	if err != nil || got.Op != want.Op || got.ID != want.ID || got.Work != want.Work || !bytes.Equal(got.Since, want.Since) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if _, err := ParseCommand(RollbackRequest("x")); err == nil {
		t.Error("a discharge is taken for a command")
	}
}

func TestTemplatesWithOnePattern(t *testing.T) {
	for _, c := range []struct{ first, second, name string }{
		{"jobs", "jobs.#", "jobs.eu"}, {"jobs..eu", "jobs.eu", "jobs/eu/1"}, {"queue://jobs-", "queue:.jobs-", "queue://jobs-.1"},
	} {
		var templates Templates[string]
		templates.Set(c.second, c.second)
		templates.Set(c.first, c.first)
		if got, _ := templates.Match(c.name); got != c.first || !templates.Any(c.name, func(p string) bool { return p == c.second }) {
			t.Errorf("%q matches %q, want %q and then %q", c.name, got, c.first, c.second)
		}
		templates.Remove(c.first)
		_, kept := templates.Get(c.first)
		if got, _ := templates.Match(c.name); got != c.second || kept || templates.Len() != 1 {
			t.Errorf("without %q, %q matches %q among %d templates", c.first, c.name, got, templates.Len())
		}
	}
}

func BenchmarkMatchOpenPrefixes(b *testing.B) {
	for _, n := range []int{100, 100_000} {
		var templates Templates[int]
		for i := range n {
			templates.Set(fmt.Sprintf("site.x%d_", i), i)
		}
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				templates.Match("site.x42_orders")
			}
		})
	}
}
