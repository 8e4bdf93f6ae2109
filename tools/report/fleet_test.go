package report

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/management/client"
)

// fakeFleet opens the agents of the interior router Hub and of its edge routers S000, S001 and so on, which each have a receiver of the
// address q. before runs ahead of each request to an edge router, and fails it by returning an error.
func fakeFleet(t *testing.T, sites int, before func(site string) error) Open {
	var uplinks []string
	for i := range sites {
		uplinks = append(uplinks, fmt.Sprintf(`["edge", "in", "S%03d"]`, i))
	}
	hub := fakeOf(t, `{"operations": {"GET-MGMT-NODES": []},
		"router": {"attributeNames": ["id", "mode"], "results": [["Hub", "interior"]]},
		"connection": {"attributeNames": ["role", "dir", "container"], "results": [`+strings.Join(uplinks, ",")+`]}}`)
	edge := fakeOf(t, `{"router": {"attributeNames": ["mode"], "results": [["edge"]]},
		"router.link": {"attributeNames": ["linkType", "linkDir", "owningAddr"], "results": [["endpoint", "out", "M0q"]]}}`)
	return func(_ context.Context, address string) (*client.Agent, error) {
		if address == "$management" {
			return client.NewAgent(hub.call), nil
		}
		return client.NewAgent(func(ctx context.Context, r client.Request) (client.Reply, error) {
			if err := before(strings.Split(address, "/")[1]); err != nil {
				return client.Reply{}, err
			}
			return edge.call(ctx, r)
		}), nil
	}
}

var diagnoses = map[string]func(context.Context, Open, Options, io.Writer) error{
	"--why": func(ctx context.Context, open Open, opts Options, out io.Writer) error {
		return Why(ctx, open, "$management", "q", opts, out)
	},
	"--doctor": func(ctx context.Context, open Open, opts Options, out io.Writer) error {
		_, err := Doctor(ctx, open, "$management", opts, out)
		return err
	},
}

func diagnoseWith(t *testing.T, name string, open Open, opts Options) string {
	t.Helper()
	opts.Now = atThree
	var out strings.Builder
	if err := diagnoses[name](t.Context(), open, opts, &out); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// No site answers until maxConcurrent of them have a request. The report is the same as if they were asked in turn.
func TestRoutersAreAskedConcurrently(t *testing.T) {
	const sites = maxConcurrent + 50
	for name := range diagnoses {
		overlap, reached := context.WithTimeout(t.Context(), time.Minute)
		var mu sync.Mutex
		waiting, most, shown := 0, 0, 0
		open := fakeFleet(t, sites, func(string) error {
			mu.Lock()
			waiting++
			most = max(most, waiting)
			if waiting == maxConcurrent {
				reached()
			}
			mu.Unlock()
			<-overlap.Done()
			mu.Lock()
			defer mu.Unlock()
			waiting--
			return nil
		})
		got := diagnoseWith(t, name, open, Options{Concurrent: true, JSON: true, Progress: func(done, _ int) { shown = max(shown, done) }})
		reached()
		if most != maxConcurrent || shown != sites+1 {
			t.Errorf("%s: %d requests overlapped and the progress reached %d, want %d and %d", name, most, shown, maxConcurrent, sites+1)
		}
		if want := diagnoseWith(t, name, open, Options{JSON: true}); got != want {
			t.Errorf("%s prints\n%s\nwant\n%s", name, got, want)
		}
	}
}

// A silent site times out only after the last site has been asked, so it holds up no other.
func TestSilentRouterCostsOneTimeout(t *testing.T) {
	for name := range diagnoses {
		othersAsked, asked := context.WithTimeout(t.Context(), time.Minute)
		timeouts := 0
		open := fakeFleet(t, 2*maxConcurrent, func(site string) error {
			switch site {
			case "S000":
				<-othersAsked.Done()
				timeouts++
				return client.Failf("Timeout", "no reply")
			case fmt.Sprintf("S%03d", 2*maxConcurrent-1):
				asked()
			}
			return nil
		})
		out := diagnoseWith(t, name, open, Options{Concurrent: true})
		asked()
		if timeouts != 1 || othersAsked.Err() != context.Canceled || !strings.Contains(out, "outer S000 ") {
			t.Errorf("%s: %d timeouts, and the wait for the others ended with %v; want one, and S000 in\n%s", name, timeouts, othersAsked.Err(), out)
		}
	}
}

func TestTextOfAFleetStaysShort(t *testing.T) {
	const sites, maxLines = 500, 100
	open := fakeFleet(t, sites, func(site string) error {
		if site >= "S300" {
			return client.Failf("Timeout", "no reply")
		}
		return nil
	})
	for name, wanted := range map[string][]string{
		"--why":    {"router S300 was not queried", "280 more at other routers"},
		"--doctor": {"Router S300 or the network", "routers checked: Hub, S000, ", "S018 and 281 more"},
	} {
		text := diagnoseWith(t, name, open, Options{Concurrent: true})
		for _, want := range append(wanted, "180 more routers did not answer in time: S320, ", "S419 and 80 more", "281 more routers run Qpid Dispatch") {
			if !strings.Contains(text, want) {
				t.Errorf("%s lacks %q:\n%s", name, want, text)
			}
		}
		if lines := strings.Count(text, "\n"); lines > maxLines {
			t.Errorf("%s prints %d lines, want at most %d", name, lines, maxLines)
		}
		document := diagnoseWith(t, name, open, Options{Concurrent: true, JSON: true})
		for i := range sites {
			if id := fmt.Sprintf("S%03d", i); !strings.Contains(document, id) {
				t.Fatalf("%s --json lacks %s", name, id)
			}
		}
	}
}
