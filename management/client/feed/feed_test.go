package feed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/internal/tap"
	"qdrouter/management/client"
)

func TestHalvesAreJoined(t *testing.T) {
	ann, bob, consumer := &tap.Client{Container: "ann"}, &tap.Client{Container: "bob"}, []tap.Client{{Container: "c"}}
	sent := func(by *tap.Client, fingerprint uint32) tap.Line {
		return tap.Line{Sender: by, Onward: []string{"R"}, Fingerprint: fingerprint}
	}
	received := func(fingerprint uint32) tap.Line { return tap.Line{Consumers: consumer, Fingerprint: fingerprint} }
	dequeued := tap.Line{Consumers: consumer, Fingerprint: 1, FromQueue: true}
	for name, c := range map[string]struct {
		lines []tap.Line
		want  []string
	}{
		"in either order":          {[]tap.Line{received(1), sent(ann, 1), sent(bob, 2), received(2)}, []string{"ann>1", "bob>1"}},
		"different messages":       {[]tap.Line{sent(ann, 1), received(2)}, []string{"ann>0", ">1"}},
		"one message twice":        {[]tap.Line{sent(ann, 1), sent(ann, 1), received(1), received(1)}, []string{"ann>1", "ann>1"}},
		"two copies":               {[]tap.Line{sent(ann, 1), received(1), received(1)}, []string{"ann>1", "ann>1"}},
		"the sender is in doubt":   {[]tap.Line{sent(ann, 1), sent(bob, 1), received(1)}, []string{"ann>0", "bob>0", ">1"}},
		"a queue lies between two": {[]tap.Line{sent(ann, 1), dequeued}, []string{"ann>0", "ann>1"}},
	} {
		var j joiner
		now := time.Now()
		if j.add(c.lines, now); j.release(now) != nil {
			t.Errorf("%s: a line is released before its other half could arrive", name)
		}
		var got []string
		for _, l := range j.release(now.Add(1)) {
			sender := ""
			if l.Sender != nil {
				sender = l.Sender.Container
			}
			got = append(got, fmt.Sprint(sender, ">", len(l.Consumers)))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestDispatchRouterIsNamed(t *testing.T) {
	for status, isDispatch := range map[int]bool{client.StatusNotFound: true, client.StatusBadRequest: true, client.StatusForbidden: false} {
		agent := client.NewAgent(func(context.Context, client.Request) (client.Reply, error) { return client.Reply{Status: status}, nil })
		f, c, err := Open(t.Context(), oneRouter{agent}, tap.Selection{Address: "a"})
		if err != nil {
			t.Fatal(err)
		}
		if f.Close(); c.Tapped != nil || c.Untapped["R"] == nil || errors.Is(c.Untapped["R"], ErrUnsupported) != isDispatch {
			t.Errorf("status %d: the coverage is %v", status, c)
		}
	}
}

type oneRouter struct{ agent *client.Agent }

func (oneRouter) Routers(context.Context) (map[string]error, error) {
	return map[string]error{"R": nil}, nil
}

func (n oneRouter) Open(context.Context, string) (*client.Agent, error) { return n.agent, nil }
