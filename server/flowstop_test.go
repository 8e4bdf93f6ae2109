package server

import (
	"slices"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
)

// A flow-stopped queue stalls its senders two routers away. The routers buffer no more than a link's capacity, settle no message
// that has not arrived, and do not block other links of the connection. The client is scripted, because go-amqp takes credit
// that is revoked while it sends for unlimited.
func TestStoppedQueueStallsItsSendersOnly(t *testing.T) {
	t.Parallel()
	listener := section("listener", "name: l", "host: 127.0.0.1", "port: 0")
	for name, tt := range map[string]struct{ waypoint, near, far string }{
		"messages": {"yes", "", section("address", "pattern: *", "waypoint: yes")},
		"links":    {"no", section("linkRoute", "pattern: *", "direction: in", "containerId: b1"), section("linkRoute", "pattern: *", "direction: in")},
	} {
		t.Run(name, func(t *testing.T) {
			queue := func(attrs ...string) string { return section("queue", append(attrs, "waypoint: "+tt.waypoint)...) }
			b := start(t, section("router", "mode: interior", "id: B")+section("broker", "name: b1")+tt.near+
				queue("name: slow", "flowStopCount: 10", "flowResumeCount: 5")+queue("name: fast")+
				section("listener", "name: routers", "host: 127.0.0.1", "port: 0", "role: inter-router"))
			a := start(t, section("router", "mode: interior", "id: A")+tt.far+listener+
				section("connector", "host: 127.0.0.1", "port: "+port(b.Addr("routers")), "role: inter-router"))
			p := &creditedPeer{Peer: rawpeer.New(t, a.dialTo("l"))}
			p.Open()
			p.Begin(0)
			const producers, each, capacity = 3, 1000, 250
			for range producers {
				p.sender(t, "slow").wanted = each
			}
			fast := p.sender(t, "fast")
			depth := func() int { q, _ := b.Broker("b1").Queue("slow"); return int(q.Count) }
			eventually(t, "the queue stops its senders", func() bool {
				p.exchange()
				return depth() > 10
			})
			eventually(t, "the other queue accepts its messages", func() bool {
				fast.wanted = min(fast.accepted+10, each)
				p.exchange()
				return fast.accepted == each
			})
			for _, r := range []*testServer{a, b} {
				for _, l := range r.router.Links() {
					if held := l.Undelivered + l.Unsettled; held > producers*capacity {
						t.Errorf("%d messages are in flight on link %s", held, l.Name)
					}
				}
			}
			done := func() int { return p.accepted - fast.accepted }
			if d := depth(); d > 10+(producers+1)*capacity || done() > d {
				t.Errorf("the queue has %d messages, and %d were accepted", d, done())
			}
			purged := 0
			eventually(t, "the senders finish while the queue is purged", func() bool {
				purged += must(b.Broker("b1").Purge("slow", 0))(t)
				p.exchange()
				return done() == producers*each
			})
			if left := depth(); purged+left != producers*each {
				t.Errorf("%d messages arrived, want %d", purged+left, producers*each)
			}
		})
	}
}

// A creditedPeer sends as much as its links' credit allows, and no more.
type creditedPeer struct {
	*rawpeer.Peer
	senders  []*creditedSender
	sentBy   []*creditedSender // by delivery id
	accepted int
}

type creditedSender struct {
	*rawpeer.Link
	flow             *amqp.Flow // the latest
	wanted, accepted int
}

// sender attaches a link as soon as the router knows the address.
func (p *creditedPeer) sender(t *testing.T, address string) *creditedSender {
	t.Helper()
	s := &creditedSender{}
	eventually(t, "the router knows "+address, func() bool {
		s.Link = p.Sender(address)
		refused := s.Attach.Target == nil
		if refused {
			s.Detach(true)
		}
		return !refused
	})
	p.senders = append(p.senders, s)
	return s
}

// exchange sends the messages that are wanted and have credit, and then takes the flows and outcomes that have arrived.
func (p *creditedPeer) exchange() {
	p.T.Helper()
	for _, s := range p.senders {
		for s.flow != nil && s.CreditOf(s.flow) > 0 && int(s.Count) < s.wanted {
			s.Send(rawpeer.Message("m"), false)
			p.sentBy = append(p.sentBy, s)
		}
	}
	p.Barrier()
	for _, f := range p.Pending {
		if i := slices.IndexFunc(p.senders, func(s *creditedSender) bool { return s.IsFlow(f) }); i >= 0 {
			p.senders[i].flow = f.Body.(*amqp.Flow)
			continue
		}
		d, ok := f.Body.(*amqp.Disposition)
		if !ok || !d.Settled || rawpeer.StateText(d.State) != "accepted" {
			p.T.Fatalf("got %v, want a flow or an accepted outcome", f)
		}
		for _, s := range p.sentBy[d.First : d.Last.Or(d.First)+1] {
			s.accepted++
			p.accepted++
		}
	}
	p.Pending = nil
}
