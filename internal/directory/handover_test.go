package directory

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/internal/queuelink"
)

// QUEUE 2.10: the router E has the queue "jobs", and a site with a new sponsor asks for the brokers of an id.
func TestHandOver(t *testing.T) {
	for name, c := range map[string]struct {
		interior, clustered, online, forbidden bool
		id                                     string
		want                                   bool
	}{
		"an offline site":              {id: "E", want: true},
		"another id":                   {id: "F"},
		"an online site":               {id: "E", online: true},
		"an interior router":           {id: "E", interior: true},
		"a cluster":                    {id: "E", clustered: true},
		"a name that it must not host": {id: "E", forbidden: true},
	} {
		n := newNetwork(t)
		hubs, old := n.chain("Hub", "Hub2"), n.addSite("E")
		old.edge = !c.interior
		old.boot("E")
		if c.clustered {
			old.header.ID, old.header.Term = ClusterID("c"), 1
		}
		if n.connect(old.put(named("jobs"), queue), hubs[0]); !c.online {
			old.isolate()
		}
		hubs[0].HandOver("new", c.id, func(Key) bool { return !c.forbidden })
		n.settle()
		for _, hub := range hubs {
			holders := hub.Resolve("jobs").Holders
			isNew := holders[0].list.ID == Source{queuelink.NewHost("E", "broker"), "new"}.ID()
			if len(holders) != 1 || isNew != c.want || (hub.Rival("new", "E") == "") != c.want {
				t.Errorf("%s: at %s, the queue is in %d lists such as %s", name, hub.Router, len(holders), holders[0].list.ID)
			}
		}
	}
}

// QUEUE 2.10: another router never lacks the names, even if the new list takes several messages.
func TestHandOverLeavesNoGap(t *testing.T) {
	for range 10 { // the order of a peer's pending lists is random
		n := newNetwork(t)
		hubs, old := n.chain("Hub", "Hub2"), n.addSite("E")
		for i := range 100 {
			old.names[named(fmt.Sprint(i, strings.Repeat("x", messageSize/50)))] = queue
		}
		n.connect(old.put(named("jobs"), queue), hubs[0])
		old.isolate()
		hubs[0].HandOver("new", "E", func(Key) bool { return true })
		for n.wires[0].carry(1) {
			n.expect("jobs", "queue wait / wait", hubs[1])
		}
		if rival := hubs[1].Rival("new", "E"); rival != "" {
			t.Fatalf("the other router still has the earlier list of %s", rival)
		}
	}
}
