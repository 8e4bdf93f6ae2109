package bindstate

import "testing"

func TestDecide(t *testing.T) {
	queue, topic := Node{Served: true}, Node{Topic: true, Served: true}
	template := Node{Topic: true, Template: true, Served: true}
	for _, c := range []struct {
		name string
		m    Machine
		f    Facts
		want Action
	}{
		{"closed", Machine{State: Closed}, Facts{Listing: Queue}, Keep},
		{"held", Machine{Kind: Receiver, State: Held}, Facts{Listing: Topic}, Keep},
		{"searching", Machine{Kind: Receiver, Search: Searching, Node: topic}, Facts{}, Keep},
		{"blocked search", Machine{Kind: Receiver, Search: SearchBlocked, Node: topic}, Facts{Listing: Topic}, UseHosts},
		{"leaving", Machine{Kind: Creator, State: Leaving}, Facts{}, Leave},
		{"vanished temporary queue", Machine{Node: queue}, Facts{Listing: Queue, Vanished: true}, FailVanished},
		{"creator", Machine{Kind: Creator}, Facts{}, UseCreatingHost},
		{"relay of an unknown name", Machine{Kind: Relay, State: Direct}, Facts{}, Keep},
		{"relay without a route", Machine{Kind: Relay, State: Direct}, Facts{Listing: Queue, Unreachable: true}, FailLinkLost},

		{"queue", Machine{}, Facts{Listing: Queue}, UseHosts},
		{"topic", Machine{Kind: Receiver}, Facts{Listing: Topic, NeedsTopic: true}, UseHosts},
		{"back from the waypoint", Machine{State: Waypoint}, Facts{Listing: Queue}, UseHosts},
		{"subscription to a queue", Machine{Kind: Receiver}, Facts{Listing: Queue, NeedsTopic: true}, FailNotATopic},
		{"queue becomes a topic", Machine{Node: queue}, Facts{Listing: Topic}, UseHosts},
		{"topic becomes a queue", Machine{Node: topic}, Facts{Listing: Queue}, FailNoLongerTopic},
		{"template's topic becomes a queue", Machine{Node: template}, Facts{Listing: Queue}, UseHosts},
		{"anonymous sender's topic becomes a queue", Machine{Kind: Anonymous, Node: topic}, Facts{Listing: Queue}, UseHosts},

		{"shared", Machine{Node: queue}, Facts{Listing: Queue, Shared: true}, UseWaypoint},
		{"shared with a selector", Machine{Kind: Receiver}, Facts{Listing: Queue, Shared: true, Selective: true}, FailShared},
		{"shared with an anonymous sender", Machine{Kind: Anonymous}, Facts{Listing: Queue, Shared: true}, Close},

		{"two kinds", Machine{}, Facts{Listing: TwoKinds}, FailTwoKinds},
		{"two kinds for an anonymous sender", Machine{Kind: Anonymous}, Facts{Listing: TwoKinds}, AwaitOneKind},
		{"two kinds for a queue's client", Machine{Node: queue}, Facts{Listing: TwoKinds}, UseHosts},
		{"two kinds for a subscriber", Machine{Kind: Receiver, Node: topic}, Facts{Listing: TwoKinds, NeedsTopic: true}, UseHosts},
		{"two kinds for a resumed subscription", Machine{Kind: Resumer, Node: Node{Topic: true}}, Facts{Listing: TwoKinds, NeedsTopic: true}, UseHosts},

		{"awaited", Machine{}, Facts{Listing: Awaited}, AwaitBroker},
		{"deleted queue", Machine{Node: queue}, Facts{}, UseWaypoint},
		{"deleted queue with a browser", Machine{Kind: Receiver, Node: queue}, Facts{Selective: true}, FailQueueDeleted},
		{"deleted queue at a multicast address", Machine{Node: queue}, Facts{Unbalanced: true}, FailQueueDeleted},
		{"deleted topic", Machine{Node: topic}, Facts{Listing: Awaited}, FailTopicDeleted},
		{"deleted topic of an anonymous sender", Machine{Kind: Anonymous, Node: topic}, Facts{}, Close},
		{"removed template", Machine{Node: template}, Facts{HasLinks: true}, KeepLinks},
		{"removed template in an outage", Machine{Node: template}, Facts{}, FailNoRoute},
		{"removed template of an anonymous sender", Machine{Kind: Anonymous, Node: template}, Facts{HasLinks: true}, Close},
	} {
		if got := c.m.Decide(c.f); got != c.want {
			t.Errorf("%s: action %d, want %d", c.name, got, c.want)
		}
	}
}
