package queues

import (
	"testing"
	"time"
)

// SEC 9.5, EDGE 3.8: a limited edge router passes the wait on to its presettled senders, and forwards the backlog of one that has left.
func TestLimitedEdgeRouterDropsNothing(t *testing.T) {
	t.Parallel()
	for _, kind := range senderKinds {
		for _, distribution := range []string{"balanced", "multicast"} {
			simulated(t, string(kind)+"/"+distribution, func(t *simulation) {
				address := section("address", attributes{"prefix": "service", "distribution": distribution})
				r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 3`), edge(t, "E", address)
				r.sections = append(r.sections, address)
				site.connectTo(r.port)
				start(r.router, site)
				consumer := r.connect(t).receiver("service")
				if consumer.acceptAll(); distribution == "multicast" {
					site.connect(t).receiver("service").acceptAll()
				}
				l := site.connect(t).sender(kind, "service")
				time.Sleep(5 * time.Second)
				sent := 0
				for end := time.Now().Add(10 * time.Second); time.Now().Before(end) && sent < 3000; sent++ {
					l.send(text(""), presettled)
				}
				l.conn.close()
				time.Sleep(100 * time.Second)
				if got := len(consumer.unread()); got != sent {
					t.Errorf("%d of %d messages have arrived", got, sent)
				}
			})
		}
	}
}

// SEC 9.5.
func TestDrainForwardsALimitedBacklog(t *testing.T) {
	t.Parallel()
	for drained, senders := range map[string]int{"R": 20, "E": 1} {
		simulated(t, drained, func(t *simulation) {
			r, site, host := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 10`), edge(t, "E"), interior(t, "H")
			site.connectTo(r.port)
			start(host, r.join(host), site)
			consumer := host.connect(t).receiver("service")
			consumer.acceptAll()
			for range senders {
				l := site.connect(t).sender(named, "service")
				for _, m := range numbered(200) {
					l.send(m, presettled)
				}
			}
			time.Sleep(time.Second)
			map[string]*router{"R": r.router, "E": site}[drained].process.(*simProcess).drain()
			consumer.receive(200 * senders)
		})
	}
}
