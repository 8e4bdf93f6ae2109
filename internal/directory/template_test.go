package directory

import (
	"slices"
	"testing"

	"qdrouter/internal/queuelink"
)

// QUEUE 7.11: a broker of an earlier release takes the publishes of its template, and knows no wildcards.
func TestTemplateAtAnOlderBrokerIsBeyondItself(t *testing.T) {
	template := Key{Name: "x", Template: true}
	r := newNetwork(t).add("R").put(template, Entry{Topic: true, Durable: true})
	if got := r.TopicsBeyond(); len(got) > 0 {
		t.Fatalf("got %v with one broker, want nothing", got)
	}
	for _, rec := range Records(oldHost, template, &Entry{Topic: true}) {
		r.Hear(Source{Host: oldHost}, rec, Present)
	}
	r.Hear(Source{Host: oldHost}, record(queuelink.Online, ""), Present)
	r.reach(true)
	if got := r.TopicsBeyond()["x"]; !slices.Equal(got, []Key{template}) {
		t.Errorf("got %v, want the template", got)
	}
}
