package manage

import (
	"slices"
	"testing"

	"qdrouter/management/client"
)

// MG 12.6: the router decides whether an attribute that this program lacks is unknown.
func TestAttributeOfANewerRouter(t *testing.T) {
	listing := func(names ...any) []client.Reply { return ok(entity(prefix+"router.config.address", names)) }
	for _, tt := range []struct {
		name     string
		stdin    string
		args     []string
		listing  []client.Reply
		accepted bool
	}{
		{"listed", "", []string{"create", "type=address", "newer=5"}, listing("prefix", "newer"), true},
		{"listed, on stdin", `{"type": "address", "newer": 5, "newest": 6}`, []string{"create"}, listing("newer", "newest"), true},
		{"not listed", "", []string{"create", "type=address", "newer=5"}, listing("prefix"), false},
		{"no list", "", []string{"create", "type=address", "newer=5"}, []client.Reply{{Status: 403}}, false},
	} {
		r := &router{replies: slices.Concat(tt.listing, created(client.Map{}))}
		_, notes, err := r.run(t, Options{Stdin: tt.stdin != ""}, tt.stdin, tt.args...)
		if tt.accepted && (err != nil || notes != "" || len(r.requests) != 2) {
			t.Errorf("%s: error %v, notes %q, requests %v; want only GET-ATTRIBUTES and CREATE", tt.name, err, notes, r.requests)
		}
		if !tt.accepted && (err == nil || client.Class(err) != "ValidationError" || len(r.requests) != 1) {
			t.Errorf("%s: error %v, requests %v; want a ValidationError after GET-ATTRIBUTES", tt.name, err, r.requests)
		}
	}
}
