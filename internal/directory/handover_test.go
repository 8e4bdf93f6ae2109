package directory

import (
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
