package queues

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/issuer/issuertest"
)

var providerKey = issuertest.NewKey("k1")

func tokenFor(user string, lifetime time.Duration, groups ...string) string {
	return providerKey.Token(user, lifetime, issuertest.Claims{"groups": groups})
}

// claimedVhost returns a vhost without users. Its group "apps" has the rights, and "admins" may use any address.
func claimedVhost(name, rights string) string {
	const common = `"remoteHosts": "*", "allowAnonymousSender": true, "allowDynamicSource": true, "allowUserIdProxy": true, `
	return section("vhost", attributes{"hostname": name, "groups": "{\n" + `"apps": {` + common + rights + `}, "admins": {` + common + anyAddress + "}\n}"})
}

// tokenRouter returns a router with the queue "q", and the port of its listener for tokens. It logs all frames and messages.
func tokenRouter(t *simulation, role string) (*router, int) {
	r := interior(t, "R", providerKey.Section(t, "corp"), queueSection("q"), section("policy", attributes{"enableVhostPolicy": "yes"}),
		routerVhost("$default", anyAddress), claimedVhost("tokens", bothLists("s", "q")+`, "maxSenders": 1, "maxBytesPerSecond": 100`), traceEverything)
	return r, r.listen(attributes{
		"role": role, "authenticatePeer": "yes", "tokenIssuer": "corp", "policyVhost": "tokens", "maxFrameSize": 512, "messageLoggingComponents": "all",
	})
}

var traceEverything = section("log", attributes{"module": "PROTOCOL", "enable": "trace+"}) + section("log", attributes{"module": "MESSAGE", "enable": "trace+"})

func (r *router) expectNoToken(tokens ...string) {
	r.t.Helper()
	r.awaitLog(":FRAME:")
	log := strings.Join(r.process.Log(), "\n")
	for _, token := range tokens {
		if strings.Contains(log, token[len(token)-20:]) || strings.Contains(log, token[50:70]) {
			r.t.Errorf("router %s has logged a token", r.id)
		}
	}
}

// expectExpiry waits for the close of a connection whose token expires at a time.
func expectExpiry(c *conn, at time.Time) {
	c.t.Helper()
	c.patience = time.Hour
	c.await("the close", func() bool { return c.peerClose != nil })
	e, late := c.peerClose.Error, time.Since(at)
	if e == nil || e.Condition != amqp.ErrCondConnectionForced || !strings.Contains(e.Description, "token has expired") || late < 0 || late > 3100*time.Millisecond {
		c.t.Errorf("closed %v after the expiry, with %v", late, e)
	}
}

// SEC 8.5: a connection ends with its token, and its unsettled messages have not failed.
func TestConnectionEndsWithItsToken(t *testing.T) {
	t.Parallel()
	forBothRoles(t, "open", func(t *simulation, role string) {
		r, port := tokenRouter(t, role)
		start(r)
		end := time.Now().Add(90 * time.Second)
		s := loginWith(t, port, "", tokenFor("alice", 90*time.Second, "apps"), "app").session()
		s.sender(named, "q").put(text("held"))
		s.receiver("q").fetch("held")
		expectExpiry(s.conn, end)
		r.connect(t).receiver("q").fetch("held")
		if failures := fmt.Sprint(r.query(t, "router", "recentFailures")); !strings.Contains(failures, "token expired") || !strings.Contains(failures, "corp:alice") {
			t.Errorf("failures: %s", failures)
		}
	})
	forBothRoles(t, "before the open", func(t *simulation, role string) {
		r, port := tokenRouter(t, role)
		start(r)
		c := loginWith(t, port, "", tokenFor("alice", time.Second, "apps"), "app", func(*amqp.Open) { time.Sleep(30 * time.Second) })
		expectExpiry(c, time.Now())
		if c.peerOpen.OfferedCapabilities.HasSymbol("AMQP_CBS_V1_0") {
			t.Error("the connection was admitted")
		}
	})
}

// SEC 8.5: a sender that ignores the drain loses no presettled message that crosses the close.
func TestPresettledMessagesCrossTheExpiry(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		between func(*session, *sender)
		want    []string
	}{
		"and an unsettled one": {func(_ *session, l *sender) { l.send(text("unsettled")) }, []string{"first", "last"}},
		"and a new link with the same handle": {func(s *session, l *sender) {
			s.conn.do(func() { s.conn.write(s.channel, &amqp.Detach{Handle: l.handle, Closed: true}) })
		}, []string{"first"}},
		"and a long unsettled one": {func(_ *session, l *sender) { l.send(text(largeBody(100 << 10))) }, []string{"first", "last"}},
	} {
		forBothRoles(t, name, func(t *simulation, role string) {
			r := interior(t, "R", providerKey.Section(t, "corp"), queueSection("q"))
			port := r.listen(attributes{"role": role, "authenticatePeer": "yes", "tokenIssuer": "corp"})
			start(r)
			end := time.Now().Add(5 * time.Second).Truncate(time.Second)
			s := loginWith(t, port, "", tokenFor("alice", 5*time.Second), "app").session()
			l := s.sender(named, "q")
			l.awaitCredit()
			s.conn.batch(func() { // these frames are under way until the close has arrived
				l.send(text("first"), presettled)
				c.between(s, l)
				l.send(text("last"), presettled)
				expectExpiry(s.conn, end)
			})
			time.Sleep(time.Second)
			r.connect(t).receiver("q").expectOnly(c.want...)
		})
	}
}

// SEC 8.5: a slow path delays the frames that cross the close. They have the rest of a transaction, and a presettled commit.
func TestNoCommitCrossesTheExpiry(t *testing.T) {
	t.Parallel()
	forBothRoles(t, "presettled", func(t *simulation, role string) {
		r, port := tokenRouter(t, role)
		start(r)
		s := loginWith(t, port, "", tokenFor("alice", 5*time.Second, "admins"), "app").session()
		l, x := s.sender(named, "q"), s.controller().declare()
		l.send(text("first"), presettled)
		x.post(l, text("work"))
		d := l.prepare(text(largeBody(2000)), x.enlist)
		d.sendUpTo(1000)
		time.Sleep(time.Second)
		s.conn.batch(func() {
			d.state = nil
			d.finish()
			x.controller.send(command(amqp.CodeDischarge, x.id, false), presettled)
			l.send(text("last"), presettled)
			s.conn.await("the close", func() bool { return s.conn.peerClose != nil })
			time.Sleep(500 * time.Millisecond)
		})
		time.Sleep(time.Second)
		r.connect(t).receiver("q").expectOnly("first", "last")
	})
}

// SEC 8.6, 8.8.
func TestTokenRenewal(t *testing.T) {
	t.Parallel()
	forBothRoles(t, "accepted", func(t *simulation, role string) {
		r, port := tokenRouter(t, role)
		start(r)
		s := loginWith(t, port, "", tokenFor("alice", time.Minute, "apps"), "app").session()
		s.sender(named, "q").put(text(largeBody(100000))) // policy allows no other link or address, and no bytes for a long time
		var tokens []string
		for range 20 {
			time.Sleep(5 * time.Second)
			tokens = append(tokens, tokenFor("alice", time.Minute, "apps", strings.Repeat("long", 200)))
			l := s.sender(named, "$cbs")
			l.put(text(tokens[len(tokens)-1]))
			l.detach()
		}
		expectExpiry(s.conn, time.Now().Add(time.Minute-10*time.Millisecond))
		r.agent(t).await("queue", "q", attributes{"msgDepth": 1})
		r.expectNoToken(tokens...)
	})
	forBothRoles(t, "refused", func(t *simulation, role string) {
		r, port := tokenRouter(t, role)
		start(r)
		listener := r.connect(t).receiver("$cbs")
		listener.acceptAll()
		end := time.Now().Add(time.Minute)
		s := loginWith(t, port, "", tokenFor("alice", time.Minute, "admins"), "app").session()
		l, valid := s.sender(named, "amqp:/$cbs"), tokenFor("alice", time.Hour, "admins", strings.Repeat("long", 200))
		for cause, d := range map[string]*delivery{
			"for the user 'corp:bob'": l.send(text(tokenFor("bob", time.Hour, "admins"))),
			"user group":              l.send(text(tokenFor("alice", time.Hour, "apps"))),
			"has expired":             l.send(text(tokenFor("alice", -time.Hour, "admins"))),
			"bad signature":           l.send(text(issuertest.NewKey("k1").Token("alice", time.Hour, nil))),
			"too large":               l.send(text(largeBody(30000))),
			"must be the token":       l.send(&amqp.Message{Body: int64(1)}),
			"in a transaction":        l.send(text(valid), s.controller().declare().enlist),
			"link whose target":       s.sender(anonymous, "$cbs").send(text(valid)),
		} {
			if got := d.expectOutcome(amqp.CodeRejected); !strings.Contains(got.String(), cause) {
				t.Errorf("%v, want %q", got, cause)
			}
		}
		s.receiver("$cbs").expectRefusal()
		expectExpiry(s.conn, end)
		r.expectNoToken(valid)
		if got := listener.unread(); len(got) > 0 {
			t.Errorf("another client has received %v", bodies(got))
		}
	})
}

func TestRenewalsAreBounded(t *testing.T) {
	t.Parallel()
	for name, add := range map[string]func(*sender){
		"links": func(l *sender) {
			a := senderAttach()
			a.Target.Address = amqp.Some("$cbs")
			l.session.sendAttach("$cbs", a)
		},
		"messages": func(l *sender) {
			l.limit++
			d := l.prepare(text("token"))
			d.tryWriteTransfer(&amqp.Transfer{}, d.payload)
		},
	} {
		forBothRoles(t, name, func(t *simulation, role string) {
			r, port := tokenRouter(t, role)
			start(r)
			c := loginWith(t, port, "", tokenFor("alice", time.Hour, "apps"), "app")
			l := c.session().sender(named, "$cbs")
			c.do(func() {
				for range 20 {
					add(l)
				}
			})
			c.await("the close", func() bool {
				return c.peerClose != nil && c.peerClose.Error.Condition == amqp.ErrCondResourceLimitExceeded
			})
		})
	}
}

// SEC 8.7: a connector renews its token from the file, and reads that again for each login.
func TestConnectorWithToken(t *testing.T) {
	t.Parallel()
	for mode, create := range map[string]func(testing.TB, string, ...string) *router{"interior": interior, "edge": edge} {
		simulated(t, mode, func(t *simulation) {
			peer, file := create(t, "P", traceEverything), filepath.Join(t.TempDir(), "token")
			hub, port := tokenRouter(t, peer.role())
			peer.sections = append(peer.sections, section("connector", attributes{"name": "up", "port": port, "role": peer.role(), "saslTokenFile": file}))
			var tokens []string
			rotate := func(user string) {
				tokens = append(tokens, tokenFor(user, 30*time.Second, "admins", strings.Repeat("long", 200)))
				issuertest.WriteFile(t, file, tokens[len(tokens)-1]+"\n")
			}
			rotate("site")
			start(hub, peer)
			peer.awaitOnline(hub)
			l := peer.connect(t).sender(named, "q")
			for range 4 {
				time.Sleep(20 * time.Second)
				rotate("site")
				l.put(text(""))
			}
			peer.agent(t).await("connector", "up", attributes{"attempts": 1})

			time.Sleep(5 * time.Second)
			rotate("other")
			peer.awaitLog("The token was not renewed")
			time.Sleep(time.Minute)
			peer.awaitLog("the token has expired")
			rotate("site")
			l.put(text(""))
			hub.agent(t).await("queue", "q", attributes{"msgDepth": 5})
			hub.expectNoToken(tokens...)
			peer.expectNoToken(tokens...)
		})
	}
}
