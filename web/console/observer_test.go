package console

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/internal/access"
	"qdrouter/management/client"
)

// Edge routers leave and rejoin the view based on their addresses alone, without a poll of their interior router. More than
// maxEdges are checked in rotation.
func TestLostEdges(t *testing.T) {
	o := newObserver("A", access.All, nil)
	for i := range maxEdges + 1 {
		id := fmt.Sprint("E", i)
		o.routers[id] = &polledRouter{id: id, state: routerRow{Mode: "edge"}}
	}
	for _, step := range []struct {
		status int
		ways   int64
		limit  time.Duration
		shown  int
	}{
		{client.StatusOK, 1, time.Hour, maxEdges + 1},
		{client.StatusOK, 0, time.Hour, 1},
		{client.StatusNotFound, 0, time.Hour, 0},
		{client.StatusOK, 1, -time.Hour, 1},
		{client.StatusOK, 1, time.Hour, maxEdges + 1},
	} {
		interior := client.NewAgent(func(context.Context, client.Request) (client.Reply, error) {
			return client.Reply{Status: step.status, Body: client.Encode(client.Map{{Key: "remoteCount", Value: step.ways}})}, nil
		})
		if err := o.checkEdges(t.Context(), interior, time.Now().Add(step.limit)); err != nil {
			t.Fatal(err)
		}
		o.publish()
		if shown := strings.Count(string(o.last.plain), `"mode":"edge"`); shown != step.shown {
			t.Errorf("%+v: %d are shown", step, shown)
		}
	}
}
