package router

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
)

// activeInterior returns the index of the interior router on the active uplink, or -1.
func (s *site) inUse() int {
	c := s.edge.r.uplink.Load()
	for i := range s.interiors {
		if c != nil && c.ContainerID() == string(rune('A'+i)) {
			return i
		}
	}
	return -1
}

// TestEdgeFailsOverOnRefusal: an edge router fails over when its interior router refuses a required link. If all refuse, it stays
// and reports the reason until another router is available (EDGE 5.6).
func TestEdgeLeavesWhoRefuses(t *testing.T) {
	s := newSite(t, 3)
	refuse := func(to int, on bool) {
		s.interiors[to].r.opts.Admit = func(*Opening) Admission {
			rights := &Rights{Group: "edges", Sources: address.NewList([]string{"*"}), Targets: address.NewPatternList([]string{"#"}), AnonymousSender: !on, DynamicSource: true}
			return Admission{Rights: rights, Denials: new(Denials), MaxSessions: 4, Leave: func() {}}
		}
	}
	want := func(when string, interior int, cutOff bool) {
		t.Helper()
		s.edge.run()
		if got := s.inUse(); got != interior {
			t.Errorf("%s: interior router %d is in use, want %d", when, got, interior)
		}
		if why := s.edge.r.CutOff(); strings.Contains(why, `refused the edge router's link "anonymous": amqp:unauthorized-access`) != cutOff {
			t.Errorf("%s: cut off: %q, want %v", when, why, cutOff)
		}
	}
	refuse(0, true)
	refuse(1, true)
	refuse(2, false)
	s.connect(0)
	want("the only one refuses", 0, true)
	s.connect(1)
	want("the other one refuses too", 1, true)
	s.connect(0)
	want("one that has refused is back", 1, true)
	good := s.connect(2)
	want("there is one that does not refuse", 2, false)
	s.connect(1)
	want("and those who refuse are there as well", 2, false)
	good.cut()
	want("it is lost", 0, true)
	refuse(1, false)
	s.joints[len(s.joints)-1].cut() // that router restarts
	s.connect(1)
	want("policy has changed", 1, false)

	var told []string
	for _, f := range s.edge.r.Failures().Recent {
		told = append(told, f.What+" "+f.Where+" "+f.Container)
	}
	if list := []string{"connector failed interior:1 B", "connector failed interior:0 A"}; !slices.Equal(told, list) {
		t.Errorf("failures %q, want %q", told, list)
	}
}

// TestEdgeFailsOverWhenUnresponsive: an edge router whose heartbeats go unanswered fails over before the idle timeout, if there is
// another interior router and the network is not merely slow (EDGE 1.4).
func TestEdgeLeavesWhoHangs(t *testing.T) {
	const second = int64(1e9)
	for _, tt := range []struct {
		name             string
		interiors        int
		silent, answered int64
		unread, leaves   bool
	}{
		{"two heartbeats unanswered", 2, 6 * second, 0, false, true},
		{"one", 2, 4 * second, 0, false, false},
		{"no other connection", 1, 6 * second, 0, false, false},
		{"a line by satellite", 2, 12 * second, 4 * second, false, false},
		{"what came is not read yet", 2, 6 * second, 0, true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newSite(t, tt.interiors)
			for i := range tt.interiors {
				s.connect(i)
			}
			up := s.joints[0].ends[0]
			r := s.edge.r
			r.call(func(r *core) { r.edge.answered = tt.answered })
			up.w.unread.Store(tt.unread)
			up.c.lastRead.Store(r.now() - tt.silent)
			r.awake.Store(r.now() - tt.silent)
			r.timers.runLater(r.now() + 3*second) // the next heartbeat
			r.call(func(*core) {})
			s.edge.run()
			if got := s.inUse() == 1; got != tt.leaves {
				t.Errorf("goes over to the other one: %v, want %v", got, tt.leaves)
			}
			if err := up.c.Error(); (err != nil) != tt.leaves {
				t.Errorf("the connection ended with %v", err)
			}
		})
	}
}

// TestEdgeFailsOverWithoutLinks: an edge router leaves an interior router that keeps the connection alive but answers no attach, if
// there is another one, even if the close is not answered either (EDGE 5.6).
func TestEdgeLeavesWhoDoesNotServe(t *testing.T) {
	s := newSite(t, 1)
	idle := s.edge.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role, o.Host = RoleEdge, "interior:idle" })
	r := s.edge.r
	pass := func(d time.Duration) {
		r.timers.runLater(r.now() + int64(d))
		r.call(func(*core) {})
	}
	pass(attachLimit)
	s.edge.run()
	if idle.c.Error() != nil || r.uplink.Load() != idle.c {
		t.Fatal("the only connection is given up")
	}
	s.connect(0)
	idle.w.fill(0) // it stops reading, and misses even the close
	pass(2 * attachLimit)
	pass(2*attachLimit + closeWait)
	s.edge.run()
	if got := s.inUse(); got != 0 || r.CutOff() != "" {
		t.Errorf("interior router %d is in use, cut off: %q", got, r.CutOff())
	}
}

// TestHeartbeatOvertakes: on a slow network, an edge router's heartbeats overtake queued messages (EDGE 6.5).
func TestHeartbeatOvertakes(t *testing.T) {
	s := newSite(t, 1)
	up := s.connect(0).ends[0]
	data := s.interiors[0].peer(nil).receiver("q", 1000)
	sender := s.edge.peer(nil).sender("q")
	s.edge.run()
	more := func(octets int) {
		up.w.more(octets)
		settleWriter(t, up.c, up.w)
		s.edge.run()
	}
	up.w.fill(0)
	const n = 100
	for range n {
		sender.send(string(octetPattern(16000)))
	}
	s.edge.run()
	more(outputRoom / 4) // so that it is in the middle of a long write
	r := s.edge.r
	credit := func() (n int) {
		r.call(func(r *core) { n = r.free(r.edge.beats.link.out) })
		return n
	}
	r.timers.runLater(r.now() + int64(heartbeatSent))
	if c := credit(); c != heartbeatCredit-1 {
		t.Fatalf("credit %d for heartbeats: none was sent", c)
	}
	for heard := 0; credit() < heartbeatCredit; heard += 1000 {
		if heard > 3*pieceOctets {
			t.Fatalf("after %d octets the interior router has not had the heartbeat", heard)
		}
		more(1000)
	}
	if len(data.got) == n {
		t.Error("the line was not slow")
	}
	up.w.open()
	settleWriter(t, up.c, up.w)
	s.edge.run()
	if len(data.got) != n {
		t.Errorf("%d of %d messages came", len(data.got), n)
	}
}

// TestHeartbeatKeepsItsSessionInOrder: a heartbeat shares its session with address lookups. If it overtook one, the
// interior router would close the connection for a gap in the delivery ids.
func TestHeartbeatKeepsItsSessionInOrder(t *testing.T) {
	s := newSite(t, 1)
	up := s.connect(0).ends[0]
	data := s.interiors[0].peer(nil).receiver("q", 1000)
	sender := s.edge.peer(nil).sender("q")
	s.edge.run()
	up.w.fill(0)
	sender.send("blocks the socket")
	s.edge.run()
	r := s.edge.r
	r.call(func(r *core) {
		r.edge.asks.call(&call{limit: lookupLimit, answer: func(*amqp.Message) {}, ask: func(replyTo, id string) []byte {
			return (&lookup{replyTo: replyTo, id: id, address: "other"}).append()
		}})
	})
	r.timers.runLater(r.now() + int64(heartbeatSent))
	r.call(func(*core) {})
	up.w.open()
	settleWriter(t, up.c, up.w)
	s.edge.run()
	sender.send("follows")
	s.edge.run()
	if len(data.got) != 2 {
		t.Errorf("%d of 2 messages arrived; the uplink ended with %v", len(data.got), up.c.Error())
	}
}
