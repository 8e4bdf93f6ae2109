package distance

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover RT F90b, RT F90c and CFG L15c.

// digits returns text that compresses to about half.
func digits(size int) string {
	b, random := make([]byte, size), rand.New(rand.NewPCG(1, 1))
	for i := range b {
		b[i] = '0' + byte(random.IntN(10))
	}
	return string(b)
}

func TestRequestBesideCompressedBulk(t *testing.T) {
	t.Parallel()
	for _, l := range []line{narrow, {600 * time.Millisecond, 64}} {
		took, rate := map[string]time.Duration{}, map[string]float64{}
		for _, layout := range []string{"edge", "compressed"} {
			Simulate(t, 100*time.Microsecond, func(t *Simulation) {
				n := connectSites(t, layout, l)
				n.sink(n.centre, "quiet")
				out := n.site.Connect(t).Sender(Named, "quiet")
				out.AwaitCredit()
				out.Conn.Patience = time.Minute
				bulk := n.floodWith(n.site, n.centre, "bulk", digits(64<<10), 4)
				rate[layout] = rates(100*l.trip, bulk)[0]
				for range 10 {
					began := time.Now()
					out.Put(Text("m"))
					took[layout] += time.Since(began) / 10
					time.Sleep(37 * time.Millisecond)
				}
			})
		}
		if took["compressed"] > took["edge"] || rate["compressed"] < 1.7*rate["edge"] {
			t.Errorf("%v: a request takes %v, beside %v bytes a second", l, took, rate)
		}
	}
}

func TestCompressionIsNegotiated(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		asks, websocket, older, refused bool
		site, hub                       string
	}{
		"default":   {site: "none", hub: "none"},
		"asked":     {asks: true, site: "deflate", hub: "deflate"},
		"WebSocket": {asks: true, websocket: true, site: "deflate", hub: "deflate"},
		"refused":   {asks: true, refused: true, site: "unsupported", hub: "none"},
		"older":     {asks: true, older: true, site: "unsupported", hub: "none"},
	} {
		for _, mode := range []string{"edge", "interior"} {
			Simulated(t, name+"/"+mode, func(t *Simulation) {
				hub, site := Interior(t, "H", QueueSection("q")), NewRouter(t, "S", mode, nil)
				port := hub.Listen(Attributes{"role": site.Role(), "http": c.websocket, "refuseCompression": c.refused})
				connector := Attributes{"role": site.Role(), "port": port, "compression": c.asks}
				if c.websocket {
					connector["websocketPath"] = "/"
				}
				if c.older {
					connector["port"] = t.WithoutCapability(port, "qd.deflate")
				}
				site.Sections = append(site.Sections, Section("connector", connector))
				Start(hub, site)
				site.AwaitOnline(hub)
				bodies := []string{"m", digits(300_000), strings.Repeat("x", 500_000)}
				site.Publish("q", bodies...)
				site.Consume("q", nil, bodies...)
				time.Sleep(time.Minute) // a new connection would have new counts
				for r, want := range map[*Router]string{site: c.site, hub: c.hub} {
					var got Attributes
					for _, row := range r.Query(t, "connection", "compression", "wireBytes", "uncompressedBytes") {
						if row["compression"] != nil {
							got = row
						}
					}
					wire, plain := got["wireBytes"].(int64), got["uncompressedBytes"].(int64)
					if got["compression"] != want || plain < 1_600_000 || (wire < plain/3) != (want == "deflate") {
						t.Errorf("%s shows %v, want %s", r.ID, got, want)
					}
				}
			})
		}
	}
}

func TestShortHeadsAreNegotiated(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ websocket, older, refusesCompression bool }{
		"default": {}, "WebSocket": {websocket: true}, "no compression": {refusesCompression: true}, "older": {older: true},
	} {
		for _, mode := range []string{"edge", "interior"} {
			Simulated(t, name+"/"+mode, func(t *Simulation) {
				hub, site := Interior(t, "H", QueueSection("q")), NewRouter(t, "S", mode, nil)
				port := hub.Listen(Attributes{"role": site.Role(), "http": c.websocket, "refuseCompression": c.refusesCompression})
				connector := Attributes{"role": site.Role(), "port": port}
				if c.websocket {
					connector["websocketPath"] = "/"
				}
				if c.older {
					connector["port"] = t.WithoutCapability(port, rig.ShortHeads)
				}
				site.Sections = append(site.Sections, Section("connector", connector))
				Start(hub, site)
				site.AwaitOnline(hub)
				wireBytes := func() (n int64) {
					for _, row := range site.Query(t, "connection", "wireBytes") {
						if bytes, ok := row["wireBytes"].(int64); ok {
							n += bytes
						}
					}
					return n
				}
				const count = 200
				in, out := hub.Connect(t).Receiver("news"), site.Connect(t).Sender(Named, "news")
				in.Grant(count)
				out.AwaitCredit()
				before := wireBytes()
				var news []string
				out.Conn.Batch(func() {
					for i := range count {
						news = append(news, fmt.Sprintf("%0100d", i))
						out.Send(Text(news[i]))
					}
				})
				in.Expect(news...)
				if each := (wireBytes() - before) / count; (each < 135) == c.older {
					t.Errorf("a message of 100 bytes takes %d", each)
				}
				bodies := []string{"m", digits(5000), "n", digits(300_000), "o"}
				site.Publish("q", bodies...)
				site.Consume("q", nil, bodies...)
			})
		}
	}
}
