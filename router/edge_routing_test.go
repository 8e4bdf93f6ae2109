package router

import (
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/catalog"
	"qdrouter/router/internal/edgeproto"
)

// TestEdgeSettlesBeforeDetach: an interior router that takes unsettled deliveries for failed ones gets their outcomes first (EDGE 3.10).
func TestEdgeSettlesBeforeDetach(t *testing.T) {
	s := newSite(t, 1)
	lc := s.connect(0).ends[1].c.lock()
	lc.edgeSettlesFirst = false // as in Dispatch
	lc.unlock()
	rcv, snd := s.edge.peer(nil).receiver("q", 1), s.interiors[0].peer(nil).sender("q")
	snd.send("seen")
	unseen := []*sent{snd.send("a"), snd.send("b")}
	s.edge.run()
	rcv.close()
	wantDispositions(t, unseen, "released settled")
}

// TestRoutesReachOnlyEdgesThatAsk: a Dispatch edge router would not understand a report (EDGE 2.11).
func TestRoutesReachOnlyEdgesThatAsk(t *testing.T) {
	for _, desired := range []amqp.Raw{nil, directoryCapability, trackingCapabilities} {
		g := newRig(t, func(o *Options) { o.Mode = Interior })
		tracking := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = RoleEdge }).
			attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some(edgeTracking)}, DesiredCapabilities: desired})
		g.run()
		if got, want := tracking.answer.OfferedCapabilities.HasSymbol(capLinkRoutes), desired.HasSymbol(capLinkRoutes); got != want {
			t.Errorf("desired %v: routes offered %v, want %v", desired.Symbols(), got, want)
		}
	}
}

// TestEdgeLearnsManyRoutes: a list may need several reports (EDGE 2.11).
func TestEdgeLearnsManyRoutes(t *testing.T) {
	s := newSite(t, 1)
	names := make([]string, catalog.UpdateSize/5)
	s.interiors[0].r.InCore(func(k *Core) {
		for i := range names {
			names[i] = RandomName()
			k.HoldRoute(address.NewKey(address.PrefixIn, names[i]))
		}
	})
	s.connect(0)
	s.edge.r.callCore(func(co *core) {
		for _, name := range names {
			in, out := co.edge.judge(edgeproto.Question{Address: name, Sends: true}), co.edge.judge(edgeproto.Question{Address: name})
			if in != edgeproto.Routed || out != edgeproto.Plain {
				t.Errorf("%s: verdicts %d and %d, want routed senders and plain receivers", name, in, out)
				return
			}
		}
	})
}

func FuzzRouteReport(f *testing.F) {
	f.Add((&routeReport{states: map[address.Key]edgeproto.RouteState{address.RouteKey(true, "a/*"): edgeproto.RouteExists}}).encode())
	f.Fuzz(func(_ *testing.T, msg []byte) {
		if m, err := amqp.DecodeMessage(msg); err == nil {
			var routes edgeproto.Routes
			report, _ := decodeRouteReport(m.Body)
			for key, state := range report.states {
				routes.Set(key, state)
			}
			routes.Judge(edgeproto.Question{Address: "a/b", Sends: true})
		}
	})
}
