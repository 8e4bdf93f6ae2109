package tools

import (
	"context"
	"fmt"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// A table of 10,000 addresses reaches every client intact. Proton decodes at most 65,535 values per message and silently drops the
// rest, so Proton clients request fewer attributes or, like qdstat, pages of 500 rows.
func TestLargeReplies(t *testing.T) {
	t.Parallel()
	const addresses = 10_000
	r := rig.Start(t, rig.Config{})
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	session := newSession(t, ctx, r.URL(t))
	for i := range addresses {
		if _, err := session.NewReceiver(ctx, fmt.Sprint("many/", i), nil); err != nil {
			t.Fatal(err)
		}
	}
	const table = "org.apache.qpid.dispatch.router.address"
	check := func(name string, report rig.Report, replies float64) {
		t.Helper()
		if rows, _ := report["rows"].(float64); rows < addresses || report["whole"] != true || replies > 0 && report["replies"] != replies {
			t.Errorf("%s: %v, want at least %d rows, whole", name, report, addresses)
		}
	}
	t.Run("proton", func(t *testing.T) {
		check("pages", rig.Python(t, "blocking.py", r.URL(t), "query", table, "", "500"), 0)
		check("two attributes", rig.Python(t, "blocking.py", r.URL(t), "query", table, "name,subscriberCount", "0"), 1)
	})
	t.Run("rhea", func(t *testing.T) { check("all", rig.Node(t, "client.js", r.URL(t), "query", table), 1) })
	t.Run("go-amqp", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute) // the other clients may have used up the first deadline
		defer cancel()
		a := testnet.NewManagementClient(t, ctx, r.URL(t), nil)
		reply := a.Request("q", map[string]any{"operation": "QUERY", "type": "org.amqp.management", "name": "self", "entityType": table},
			map[string]any{"attributeNames": []any{}}, 200)
		body, _ := reply.Value.(map[string]any)
		names, _ := body["attributeNames"].([]any)
		rows, _ := body["results"].([]any)
		whole := len(names) > 0
		for _, row := range rows {
			cells, _ := row.([]any)
			whole = whole && len(cells) == len(names)
		}
		check("all", rig.Report{"rows": float64(len(rows)), "whole": whole}, 0)
	})
}
