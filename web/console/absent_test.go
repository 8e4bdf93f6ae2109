package console

import (
	"context"
	"testing"

	"qdrouter/management/client"
)

// A refusal of the roster fails no poll, and only a temporary one is provoked again.
func TestRosterIsOptional(t *testing.T) {
	for status, want := range map[int]int{client.StatusForbidden: 1, client.StatusInternalServerError: 2} {
		asked := 0
		r := &polledRouter{unsupported: map[string]bool{}, agent: client.NewAgent(func(_ context.Context, request client.Request) (client.Reply, error) {
			if request.Properties.Text("operation") == "GET-ROSTER" {
				asked++
			}
			return client.Reply{Status: status}, nil
		})}
		for serial := range int64(2) {
			s := routerSettings{tables: storageTables{}, serial: serial + 1}
			if err := s.queryExpected(t.Context(), r, &r.settings); err != nil {
				t.Errorf("status %d: %v, want no error", status, err)
			}
			r.settings = s
		}
		if asked != want {
			t.Errorf("status %d: the roster was requested %d times for two serials, want %d", status, asked, want)
		}
	}
}
