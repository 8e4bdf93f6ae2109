package router

import (
	"strings"
	"testing"

	"qdrouter/amqp"
)

// blocked diagnoses an address and a link as if the given number of seconds had passed.
func (g *rig) blocked(seconds int64, key string, e *end) (ofAddress, ofLink *Blocked) {
	g.t.Helper()
	asked := g.r.newDiagnosis(g.r.now() + seconds*1e9)
	a, l := g.addressInfo(key), e.info()
	a.diagnosis, l.diagnosis = asked, asked
	return a.Blocked(), l.Blocked()
}

// TestWhyNothingArrives: the cause of blocked messages is reported for the senders, the address and the blocking link, and names
// the responsible peer.
func TestWhyNothingArrives(t *testing.T) {
	tests := []struct {
		name   string
		do     func(g *rig, s *end, b *peer) (r *end)
		code   string
		text   string
		nobody bool // no peer is responsible
	}{
		{"nobody receives", func(g *rig, s *end, b *peer) *end { return nil }, codeNoConsumer, "No receiver is attached to q", true},
		{"all is well", func(g *rig, s *end, b *peer) *end {
			r := b.receiver("q", 10)
			s.sendN(3)
			g.run()
			r.sendDisposition(0, 2, amqp.StateAccepted, true)
			return r
		}, "", "", false},
		{"idle without credit", func(g *rig, s *end, b *peer) *end { return b.receiver("q", 0) }, "", "", false},
		{"no credit", func(g *rig, s *end, b *peer) *end {
			r := b.receiver("q", 0)
			s.sendN(250)
			return r
		}, codeNoCredit, "Consumer peer at 127.0.0.1:1 has given no credit for 12 s; 250 messages wait for it", false},
		{"capacity used up by what is not settled", func(g *rig, s *end, b *peer) *end {
			r := b.receiver("q", 1000)
			s.sendN(250)
			return r
		}, codeUnsettled, "Consumer peer at 127.0.0.1:1 has not settled 250 messages, the oldest for 12 s", false},
		{"some not settled, no credit for more", func(g *rig, s *end, b *peer) *end {
			r := b.receiver("q", 10)
			s.sendN(250)
			return r
		}, codeUnsettled, "Consumer peer at 127.0.0.1:1 has not settled 10 messages, the oldest for 12 s; 240 messages wait behind them", false},
		{"drained", func(g *rig, s *end, b *peer) *end {
			r := b.receiver("q", 0)
			r.l.Draining = true
			r.l.Grant(0)
			r.l.FlowDue()
			g.run()
			s.sendN(250)
			return r
		}, codeDraining, "Consumer peer at 127.0.0.1:1 drained its link and has given no credit since; 250 messages wait for it", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			g := newRig(t, nil)
			a, b := g.peer(nil), g.peer(nil)
			s := a.sender("q")
			r := tt.do(g, s, b)
			g.run()
			ofAddress, ofSender := g.blocked(12, "M0q", s)
			reasons := map[string]*Blocked{"address": ofAddress, "sender": ofSender}
			if r != nil {
				_, reasons["receiver"] = g.blocked(12, "M0q", r)
			}
			for who, got := range reasons {
				if tt.code == "" {
					if got != nil {
						t.Errorf("%s: %+v, want none", who, got)
					}
					continue
				}
				if got == nil || got.Code != tt.code || !strings.HasPrefix(got.Text, tt.text) {
					t.Errorf("%s: %+v, want %s: %s", who, got, tt.code, tt.text)
					continue
				}
				if !tt.nobody && (got.Connection != b.c.opts.ID || got.Router != "R") {
					t.Errorf("%s: connection %d of %q, want %d of R", who, got.Connection, got.Router, b.c.opts.ID)
				}
			}
		})
	}
}

// TestWhyBusyIsNotBlocked: a link that has been without credit only briefly is not blocked.
func TestWhyBusyIsNotBlocked(t *testing.T) {
	g := newRig(t, nil)
	a, b := g.peer(nil), g.peer(nil)
	s := a.sender("q")
	b.receiver("q", 10)
	s.sendN(250)
	g.run()
	if ofAddress, ofSender := g.blocked(0, "M0q", s); ofAddress != nil || ofSender != nil {
		t.Errorf("at once: %+v, %+v", ofAddress, ofSender)
	}
}

// TestWhyBrokerDown: if an address has no consumer because its broker is down, the diagnosis names the broker.
func TestWhyBrokerDown(t *testing.T) {
	down := &Blocked{Code: BlockedBrokerDown, Text: "the broker is down"}
	g := newRig(t, func(o *Options) {
		o.Outages = func() map[string]*Blocked { return map[string]*Blocked{"M0q": down} }
	})
	s := g.peer(nil).sender("q")
	g.run()
	if ofAddress, ofSender := g.blocked(0, "M0q", s); ofAddress != down || ofSender != down {
		t.Errorf("%+v, %+v; want that of the broker", ofAddress, ofSender)
	}
}
