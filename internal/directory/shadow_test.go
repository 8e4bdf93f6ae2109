package directory

import "testing"

// QUEUE 2.12
func TestReceipts(t *testing.T) {
	template, key := Key{"x", true}, named("x.y")
	// shadow gives A a subscribed template, and B a topic under it.
	shadow := func(n *network, prepare func(a *router)) (a, b *router) {
		r := n.chain("A", "B")
		prepare(r[0])
		r[0].subscribe(template, 1)
		r[1].put(key, topicSince(2, Unused))
		n.expect("x.y", "topic wait / B", r...)
		if s := r[1].StandingOf(r[1].header.ID, key); !s.Secondary {
			n.Errorf("the standing is %+v, want that of a topic without publishes", s)
		}
		return r[0], r[1]
	}
	acknowledge := func(r *router) {
		r.AddReceipts(r.header.ID, r.Shadowing(r.header.ID))
		r.net.settle()
	}
	subtests(t, map[string]func(*network){
		"a receipt outlasts a restart and an outage": func(n *network) {
			a, b := shadow(n, func(*router) {})
			acknowledge(a)
			a.restart(a.Save().Bytes())
			n.connect(a, b)
			n.wait(2 * sweepInterval)
			a.isolate()
			n.expect("x.y", "topic B / B", b)
		},
		"a receipt ends with its subject": func(n *network) {
			a, b := shadow(n, func(*router) {})
			acknowledge(a)
			a.drop(template)
			b.drop(key)
			a.subscribe(template, 3)
			b.put(key, topicSince(4, Unused))
			n.expect("x.y", "topic wait / B", a, b)
		},
		"templates with wildcards": func(n *network) {
			r := n.chain("A", "B", "C")
			r[0].subscribe(Key{"*.eu", true}, 1)
			r[1].put(Key{"news.*", true}, topicSince(2, Unused))
			r[2].put(named("news.eu"), topicSince(3, Unused))
			n.expect("news.eu", "topic wait / C", r...)
			acknowledge(r[0])
			n.expect("news.eu", "topic C / C", r...)
		},
		"a template that overlaps one with a wildcard": func(n *network) {
			r := n.chain("A", "B")
			r[0].subscribe(Key{"app.*.events", true}, 1)
			r[1].put(Key{"app.acme", true}, topicSince(2, Unused))
			n.expect("app.acme.events", "topic wait / B", r...)
			n.expect("app.acme.other", "topic B / B", r...)
			if !r[0].Shadows("app.acme.events", "app.*.events") || r[0].Shadows("app.other.events", "app.*.events") {
				n.Error("the exact word does not shadow the wildcard for its own names only")
			}
			acknowledge(r[0])
			n.expect("app.acme.events", "topic B / B", r...)
		},
		"an edge router does not wait for a receipt that cannot arrive": func(n *network) {
			a, b := shadow(n, func(*router) {})
			e := n.addSite("E")
			e.SetRelayed(true)
			n.connect(e, b)
			n.wires[0].held = true // records still pass, as through a Dispatch router
			acknowledge(a)
			n.expect("x.y", "topic wait / B", b, e)
			n.wait(completeAfter)
			n.expect("x.y", "topic B / B", b, e)
		},
		"a broker that has lost its contents": func(n *network) {
			a, b := shadow(n, func(a *router) { a.header.Dispensable = true; a.startBroker() })
			a.isolate()
			n.expect("x.y", "topic B / B", b)
		},
	})
}
