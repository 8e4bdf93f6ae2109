package router

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/gate"
)

// QUEUE 10.4: a holder's sign of life defeats only the claims that were waiting when it was challenged. A later one may be its own successor.
func TestLateClaimGetsItsOwnChallenge(t *testing.T) {
	var answers []string
	table := idTable{}
	submit := func(token string, heard bool) *idClaim {
		c := &idClaim{IDClaim: queuelink.IDClaim{ID: "billing", Token: token, Heard: heard}, answer: func(err *amqp.Error) {
			word := map[*amqp.Error]string{nil: "holds", queuelink.ErrIDContested: "is challenged", queuelink.ErrIDInUse: "loses"}[err]
			if word != "" {
				answers = append(answers, token+" "+word)
			}
		}}
		table.submit(c)
		return c
	}
	submit("holder", false)
	submit("early", false)
	late := submit("late", false)
	submit("holder", false) // on a new path, which proves nothing about its client
	table.release(submit("impatient", false))
	want := []string{"holder holds", "holder is challenged", "holder holds", "holder is challenged"}
	if !slices.Equal(answers, want) {
		t.Fatalf("the answers are %q, want %q", answers, want)
	}

	answers = nil
	table.release(late)
	successor := submit("successor", false)
	table.release(submit("holder", true))
	table.release(successor)
	want = []string{"holder holds", "early loses", "holder is challenged", "successor holds"}
	if !slices.Equal(answers, want) || len(table) > 0 {
		t.Errorf("the answers are %q and %d ids are left, want %q and none", answers, len(table), want)
	}
}

// QUEUE 10.2: a client is not silent while it is the router that does not read.
func TestUnreadHolderKeepsItsID(t *testing.T) {
	for name, test := range map[string]struct {
		prepare func(*peer)
		keeps   bool
	}{
		"silent":      {func(*peer) {}, false},
		"paused":      {func(p *peer) { p.c.paused.Store(true) }, true},
		"unread data": {func(p *peer) { p.w.unread.Store(true) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newRig(t, nil)
				claim := func(p *peer) *clientID {
					x := g.r.newClientID(gate.Principal{Container: "billing"}, false, connPeer{p.c})
					g.r.callCore(func(*core) { x.start() })
					return x
				}
				holder, other := g.peer(nil), g.peer(nil)
				<-claim(holder).verdict
				test.prepare(holder)
				began := time.Now()
				refusal := <-claim(other).verdict
				synctest.Wait()
				if closed := holder.c.out.eng.CloseSent(); (refusal != nil) != test.keeps || closed == test.keeps {
					t.Errorf("after %v the newcomer gets %v and the holder's close is %v, want the holder to keep its id: %v",
						time.Since(began), refusal, closed, test.keeps)
				}
			})
		})
	}
}

// QUEUE 10.3: a router of an earlier release would record each claim as a refused link, so it gets none.
func TestClaimsGoOnlyToRoutersThatTakeThem(t *testing.T) {
	for _, offered := range [][]amqp.Symbol{{capLists}, {capLists, queuelink.ClientIDs}} {
		g := newRig(t, nil)
		next := g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) {
			o.Role, cfg.OfferedCapabilities = RoleEdge, amqp.AppendValue(nil, offered)
		})
		g.r.callCore(func(r *core) {
			host := queuelink.NewHost("E", "broker")
			r.queues.setOrigin(queuelink.Record{Kind: queuelink.Online, Host: host}, recordOrigin{kind: originEdge, conn: next.c}, true)
			link := r.attachIDUplink(host, &queuelink.IDClaim{Token: "t"}, nil, func(*amqp.Error) {})
			if want := len(offered) == 2; (link != nil) != want {
				t.Errorf("with the capabilities %v, a link is attached: %v, want %v", offered, link != nil, want)
			}
		})
	}
}
