package clientid

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/gate"
	"qdrouter/router/internal/hosttest"
)

// QUEUE 10.4: a holder's sign of life defeats only the claims that were waiting when it was challenged. A later one may be its own successor.
func TestLateClaimGetsItsOwnChallenge(t *testing.T) {
	var answers []string
	ids := table{}
	submit := func(token string, heard bool) *tableClaim {
		c := &tableClaim{IDClaim: queuelink.IDClaim{ID: "billing", Token: token, Heard: heard}, answer: func(err *amqp.Error) {
			word := map[*amqp.Error]string{nil: "holds", queuelink.ErrIDContested: "is challenged", queuelink.ErrIDInUse: "loses"}[err]
			if word != "" {
				answers = append(answers, token+" "+word)
			}
		}}
		ids.submit(c)
		return c
	}
	submit("holder", false)
	submit("early", false)
	late := submit("late", false)
	submit("holder", false) // on a new path, which proves nothing about its client
	ids.release(submit("impatient", false))
	want := []string{"holder holds", "holder is challenged", "holder holds", "holder is challenged"}
	if !slices.Equal(answers, want) {
		t.Fatalf("the answers are %q, want %q", answers, want)
	}

	answers = nil
	ids.release(late)
	successor := submit("successor", false)
	ids.release(submit("holder", true))
	ids.release(successor)
	want = []string{"holder holds", "early loses", "holder is challenged", "successor holds"}
	if !slices.Equal(answers, want) || len(ids) > 0 {
		t.Errorf("the answers are %q and %d ids are left, want %q and none", answers, len(ids), want)
	}
}

// A network has routers whose links lead straight to the registrar R, and take a millisecond.
type network struct {
	hosttest.Core
	registrar *Registry
	links     []*link
	down      bool
}

func (n *network) UnixMilli() int64             { return n.Now().Milliseconds() }
func (n *network) Registrar() queuelink.Host    { return "R:b" }
func (n *network) IsSite(h queuelink.Host) bool { return h == "Site:b" }

func (n *network) Forward(to queuelink.Host, claim *queuelink.IDClaim, answer func(*amqp.Error)) func() {
	if n.down {
		return nil
	}
	l, properties := &link{network: n, answer: answer}, claim.Properties(to)
	n.links = append(n.links, l)
	n.After(time.Millisecond, func() { l.remote = n.registrar.Accept(l, properties, true) })
	return func() {
		l.answer = func(*amqp.Error) {}
		n.After(time.Millisecond, func() {
			if !l.ended {
				l.remote.Release()
			}
		})
	}
}

type link struct {
	*network
	answer func(*amqp.Error)
	remote *Remote
	ended  bool

	peer, forwarded queuelink.Host
}

func (l *link) ComesFrom(host queuelink.Host) bool { return host == l.peer }

func (l *link) Forward(to queuelink.Host, _ *queuelink.IDClaim, _ func(*amqp.Error)) func() {
	l.forwarded = to
	return func() {}
}

type nextRegistrar struct{ *network }

func (nextRegistrar) Registrar() queuelink.Host { return "Next:b" }

// QUEUE 10.3: a router that has not learned of a better host addresses a site.
func TestClaimForASiteGoesToTheRegistrar(t *testing.T) {
	for _, c := range []struct{ from, addressed, want queuelink.Host }{
		{"Office:b", "Site:b", "R:b"},
		{"Office:b", "Other:b", "Other:b"},
		{"R:b", "Site:b", ""}, // it is granted here
	} {
		n, granted := &network{}, false
		r, l := New("Hub", n), &link{network: n, peer: c.from, answer: func(err *amqp.Error) { granted = err == nil }}
		r.ChooseRegistrar(n)
		r.Accept(l, (&queuelink.IDClaim{ID: "billing", Token: "t"}).Properties(c.addressed), true)
		n.Run(time.Second)
		if l.forwarded != c.want || granted != (c.want == "") {
			t.Errorf("%+v: forwarded to %q, and granted is %v", c, string(l.forwarded), granted)
		}
		if r.ChooseRegistrar(nextRegistrar{n}); l.ended != (c.addressed == "Site:b") {
			t.Errorf("%+v: after a change of the registrar, ended is %v", c, l.ended)
		}
	}
}

type siteAsRegistrar struct{ *network }

func (siteAsRegistrar) Registrar() queuelink.Host { return "Site:b" }

// The router of the client may keep addressing the site, so the router that has decided must end the claim.
func TestChangeOfTheRegistrarFreesAnIDThatWasClaimedAtASite(t *testing.T) {
	for router, first := range map[string]func(*network) Directory{
		"R":    func(n *network) Directory { return n },
		"Site": func(n *network) Directory { return siteAsRegistrar{n} },
	} {
		n := &network{}
		r, l := New(router, n), &link{network: n, peer: "Office:b", answer: func(*amqp.Error) {}}
		r.ChooseRegistrar(first(n))
		r.Accept(l, (&queuelink.IDClaim{ID: "billing", Token: "t"}).Properties("Site:b"), true)
		n.Run(time.Second)
		held := len(r.table)
		if r.ChooseRegistrar(nextRegistrar{n}); held != 1 || !l.ended || len(r.table) != 0 {
			t.Errorf("at %s, %d ids were held and %d still are, and the link has ended: %v", router, held, len(r.table), l.ended)
		}
	}
}

func (l *link) Grant() { l.After(time.Millisecond, func() { l.answer(nil) }) }

func (l *link) End(err *amqp.Error) {
	l.ended = true
	l.After(time.Millisecond, func() { l.answer(cmp.Or(err, queuelink.ErrLinkLost)) })
}

type client struct {
	claim                *Claim
	verdicts             int
	silent, left, closed bool
}

func (c *client) Close(*amqp.Error, bool) { c.closed = true }

func (c *client) Silence() time.Duration {
	if c.silent {
		return time.Hour
	}
	return 0
}

// QUEUE 10.4: whatever happens, each client gets one verdict, one at most keeps the id, and nothing outlasts the clients.
func TestEveryOrderLeavesOneHolder(t *testing.T) {
	for _, order := range hosttest.Sequences(5, "A", "B", "R", "silence", "leave", "outage", "wait") {
		for _, closeExisting := range []bool{false, true} {
			if err := contest(order, closeExisting); err != nil {
				t.Fatalf("%v, close-existing %v: %v", order, closeExisting, err)
			}
		}
	}
}

// contest plays events, of which the id of a router stands for a new client there.
func contest(order []string, closeExisting bool) error {
	n, routers := &network{}, map[string]*Registry{}
	for _, id := range []string{"A", "B", "R"} {
		routers[id] = New(id, n)
		routers[id].ChooseRegistrar(n)
	}
	n.registrar = routers["R"]
	var clients []*client
	for _, event := range order {
		oldest := slices.IndexFunc(clients, func(c *client) bool { return !c.closed && !c.left })
		switch r := routers[event]; {
		case r != nil:
			c := &client{}
			c.claim = r.NewClaim(gate.Principal{Container: "billing"}, closeExisting, c, func(refusal *amqp.Error) {
				c.verdicts++
				c.closed = refusal != nil
			})
			clients = append(clients, c)
			c.claim.Start()
		case event == "wait":
			n.Run(Recovery)
		case event == "outage":
			n.down = !n.down
			for _, l := range n.links {
				l.answer(queuelink.ErrLinkLost)
			}
		case oldest < 0:
		case event == "silence":
			clients[oldest].silent = true
		default:
			clients[oldest].left = true
			clients[oldest].claim.Release()
		}
		n.Run(time.Millisecond)
	}
	n.down = false
	n.Run(maxBackoff + 5*Recovery)
	holders := 0
	for i, c := range clients {
		if c.verdicts > 1 || (c.verdicts == 0 && !c.left) {
			return fmt.Errorf("client %d has had %d verdicts", i, c.verdicts)
		}
		if !c.closed && !c.left {
			holders++
		}
		c.claim.Release()
	}
	allAlive := len(clients) > 0 && !slices.ContainsFunc(clients, func(c *client) bool { return c.silent || c.left })
	if holders > 1 || (holders == 0 && allAlive) {
		return fmt.Errorf("%d clients have the id", holders)
	}
	n.Run(Recovery)
	for id, r := range routers {
		if len(r.table)+len(r.own) > 0 {
			return fmt.Errorf("router %s keeps a claim", id)
		}
	}
	return nil
}
