package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// The page stays responsive for a network of 200 routers and 1,000 addresses that all change every second. The result depends on
// the machine, so the test needs QDROUTER_FULL=1.
func TestPageOfALargeNetwork(t *testing.T) {
	if os.Getenv("QDROUTER_FULL") != "1" {
		t.Skip("it needs a machine that is idle otherwise: QDROUTER_FULL=1")
	}
	c := browse(t, largeNetwork(t)+"/console/#network")
	c.waitFor("all routers", `document.querySelectorAll("[data-router]").length == 200`)
	for _, page := range []string{"network", "addresses", "network?router=R003"} {
		c.open(page)
		time.Sleep(3 * time.Second)
		const frames = `new Promise(done => {
			const times = [], long = [];
			new PerformanceObserver(list => long.push(...list.getEntries().map(e => Math.round(e.duration)))).observe({type: "longtask"});
			let last = performance.now();
			const began = last;
			requestAnimationFrame(function frame(now) {
				times.push(now - last);
				last = now;
				if (now - began < 10000) return requestAnimationFrame(frame);
				times.sort((a, b) => a - b);
				done([times.length, Math.round(times.at(-Math.ceil(times.length / 100))), Math.round(times.at(-1)), long.length, Math.max(0, ...long)].join(" "));
			});
		})`
		got, err := chromedp.Run(c.ctx, chromedp.Evaluate[string](frames, chromedp.EvalAwaitPromise))
		if err != nil {
			t.Fatal(err)
		}
		var all, late, latest, tasks, longest int
		fmt.Sscan(got, &all, &late, &latest, &tasks, &longest)
		t.Logf("%s: %d frames in 10 s, 99 %% within %d ms, the longest %d ms; %d tasks over 50 ms, the longest %d ms", page, all, late, latest, tasks, longest)
		if longest > 100 {
			t.Errorf("%s is not responsive: a task takes %d ms", page, longest)
		}
	}
}

// largeNetwork serves the page with simulated data of a large network.
func largeNetwork(t *testing.T) (url string) {
	type row = map[string]any
	look := 0
	answer := func(v any) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if make, ok := v.(func() any); ok {
				_ = json.NewEncoder(w).Encode(make())
			} else {
				_ = json.NewEncoder(w).Encode(v)
			}
		}
	}
	id := func(i int) string { return fmt.Sprintf("R%03d", i) }
	network := func() any {
		time.Sleep(time.Second)
		look++
		var routers, hops, clients, addresses []row
		for i := range 200 {
			routers = append(routers, row{"id": id(i), "mode": "interior", "version": "1", "uptime": look, "connections": 12, "links": 60, "addresses": 1000, "rateIn": 100 + (look+i)%7, "rateOut": 100 + (look*i)%11})
			if to := (i + 1) % 10; i < 10 {
				hops = append(hops, row{"from": id(i), "to": id(to), "rate": 10 * (look % 9), "back": 3, "waiting": look % 50, "capacity": 250})
			} else {
				hops = append(hops, row{"from": id(i), "to": id(i % 10), "rate": look % 5, "back": 1, "waiting": 0, "capacity": 250})
			}
			for j := range 10 {
				clients = append(clients, row{"id": fmt.Sprint(j), "router": id(i), "container": fmt.Sprintf("client-%d-%d", i, j), "host": "10.0.0.1:1000", "user": "u", "role": "normal", "uptime": look, "unsettled": look % 3, "stuck": 0, "rateIn": look % 10, "rateOut": 5})
			}
		}
		for i := range 1000 {
			at := []row{{"router": id(i % 200), "senders": 1, "in": look * i}, {"router": id((i * 7) % 200), "receivers": 2, "out": look * i}}
			addresses = append(addresses, row{"name": fmt.Sprintf("shop/%04d", i), "distribution": "balanced", "senders": 1, "receivers": 2, "rateIn": (look * i) % 300, "rateOut": (look * i) % 301, "unsettled": look % 4, "total": look * i, "at": at})
		}
		return row{"time": float64(time.Now().UnixMilli()) / 1000, "rated": true, "self": id(0), "routers": routers, "hops": hops, "clients": clients, "addresses": addresses, "queues": []row{}, "failures": []row{}}
	}
	pages := http.NewServeMux()
	pages.HandleFunc("/console/api/session", answer(row{"router": id(0), "open": true, "mayChange": true}))
	pages.HandleFunc("/console/api/network", answer(network))
	pages.Handle("/console/", http.StripPrefix("/console/", http.FileServer(http.Dir(filepath.Join(rig.Root(), "web/console/dist")))))
	s := httptest.NewServer(pages)
	t.Cleanup(s.Close)
	return s.URL
}

// 200 routers that start together discover each other. With 1,000 addresses and ten viewers, the console costs each router,
// including the serving one, less than 1% of a core. The test takes minutes and needs an idle machine, so it needs QDROUTER_FULL=1.
func TestConsoleOfALargeNetwork(t *testing.T) {
	if os.Getenv("QDROUTER_FULL") != "1" {
		t.Skip("it takes minutes: QDROUTER_FULL=1")
	}
	const hubs, leaves, addresses, viewers = 10, 19, 1000, 10
	const watched = time.Minute // twice the time between a router's advertisements
	var ways []string
	for h := range hubs {
		ways = append(ways, fmt.Sprintf("H%d-H%d", h, (h+1)%hubs))
		for l := range leaves {
			ways = append(ways, fmt.Sprintf("R%d%02d-H%d", h, l, h))
		}
	}
	began := time.Now()
	n := testnet.New(t, strings.Join(ways, " "), testnet.Options{Alone: "H0", RouterAttrs: "    helloMaxAgeSeconds: 30", PerRouter: map[string]string{"H0": consoleListener}})
	t.Logf("%d routers know each other after %v, and %v of the processors", len(n.IDs), time.Since(began), ownCPU(t))
	for i := range addresses / 10 { // ten addresses for each of a hundred clients, of which one is busy
		id := n.IDs[2*i%len(n.IDs)]
		s, ctx := rig.Dial(t, n.URL(id), nil)
		for j := range 10 {
			r, err := s.NewReceiver(ctx, fmt.Sprintf("shop/%03d/%d", i, j), nil)
			if err != nil {
				t.Fatal(err)
			}
			go acceptAll(t, r)
		}
		go sendSteadily(t, attachSender(n, id, fmt.Sprint("shop-", i), fmt.Sprintf("shop/%03d/0", i)), 1)
	}
	console := n.Nodes["H0"].Proc
	share := func() (serving, others float64) { // in percent of a core
		spent := func() (a, b time.Duration) { return console.CPU(t), ownCPU(t) }
		a0, b0 := spent()
		time.Sleep(watched)
		a1, b1 := spent()
		return 100 * (a1 - a0).Seconds() / watched.Seconds(), 100 * (b1 - b0).Seconds() / watched.Seconds() / float64(len(n.IDs)-1)
	}
	time.Sleep(20 * time.Second) // the addresses propagate, and advertisements become infrequent
	servingBefore, othersBefore := share()
	var complete atomic.Int32
	first := console.CPU(t)
	for range viewers {
		sawAll := sync.OnceFunc(func() { complete.Add(1) })
		go pollNetwork(t, fmt.Sprintf("http://127.0.0.1:%d/console/api/", console.Port(t, "web")), func(r, a int) {
			if r == len(n.IDs) && a == addresses {
				sawAll()
			}
		})
	}
	rig.Eventually(t, testnet.Patience, func() bool { return complete.Load() == viewers }, func() string { return "not all see all" })
	t.Logf("the first picture took the router %v", console.CPU(t)-first)
	serving, others := share()
	t.Logf("the router that serves the console: %.2f %% of a core, before %.2f %%; each other one: %.3f %%, before %.3f %%", serving, servingBefore, others, othersBefore)
	if serving-servingBefore > 1 || others-othersBefore > 1 {
		t.Error("the console costs a router more than 1 % of a core")
	}
}

// pollNetwork requests the network's state as the page does, until the test ends.
func pollNetwork(t *testing.T, api string, saw func(routers, addresses int)) {
	jar, _ := cookiejar.New(nil)
	c := http.Client{Jar: jar}
	var view struct {
		Rated              bool
		Time               float64
		Routers, Addresses []struct{}
	}
	resp, err := c.Post(api+"login", "application/json", strings.NewReader("{}"))
	for ; err == nil && t.Context().Err() == nil; resp, err = c.Get(fmt.Sprintf("%snetwork?after=%.3f", api, view.Time)) {
		if json.NewDecoder(resp.Body).Decode(&view) == nil && view.Rated {
			saw(len(view.Routers), len(view.Addresses))
		}
		resp.Body.Close()
	}
	if t.Context().Err() == nil {
		t.Error(err)
	}
}

// ownCPU returns the CPU time that this process has used.
func ownCPU(t *testing.T) time.Duration {
	t.Helper()
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		t.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
