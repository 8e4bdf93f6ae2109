package manage

import (
	"strings"
	"testing"

	"qdrouter/management/client"
)

func TestExportPrintsAllPagesOrNothing(t *testing.T) {
	page := func(serial int64, typeName string, attributes client.Map) client.Reply {
		return ok(entity("router", "R", "serial", serial, "total", int64(2), "sections", []any{entity("type", typeName, "attributes", attributes)}))[0]
	}
	first := page(1, "queue", entity("name", "a"))
	for _, c := range []struct {
		replies          []client.Reply
		out, notes, fail string
	}{
		{[]client.Reply{first, page(1, "queue", entity("name", "b"))}, "name: a\n}\n\nqueue {\n    name: b", "", ""},
		{[]client.Reply{first, page(1, "listener", entity("tokenIssuer", "gone"))}, "tokenIssuer: gone", "--check may refuse", ""},
		{[]client.Reply{first, page(2, "queue", entity("name", "b"))}, "", "", "router R have changed during the export"},
		{[]client.Reply{first, page(1, "router", entity("metadata", ""))}, "", "", "use --format yaml"},
		{ok("text"), "", "", "incomplete"},
		{append([]client.Reply{{Status: client.StatusNotImplemented}}, ok(entity("results", []any{[]any{"old"}}))...), "", "", "Router old cannot export"},
	} {
		var out, notes, fail strings.Builder
		r := router{replies: c.replies}
		if err := Export(t.Context(), client.NewAgent(r.call), ExportOptions{Format: "conf"}, &out, &notes); err != nil {
			fail.WriteString(err.Error())
		}
		for _, pair := range [][2]string{{out.String(), c.out}, {notes.String(), c.notes}, {fail.String(), c.fail}} {
			if got, want := pair[0], pair[1]; (got == "") != (want == "") || !strings.Contains(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	}
}
