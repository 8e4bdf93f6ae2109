package access

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/issuertest"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// tokenRouter returns a router with the queue "q", and the port of its listener for tokens. It logs all frames and messages.
func tokenRouter(t *Simulation, role string) (*Router, int) {
	r := Interior(t, "R", ProviderKey.Section(t, "corp"), QueueSection("q"), Section("policy", Attributes{"enableVhostPolicy": "yes"}),
		RouterVhost("$default", AnyAddress), ClaimedVhost("tokens", "corp", BothLists("s", "q")+`, "maxSenders": 1, "maxBytesPerSecond": 100`), traceEverything)
	return r, r.Listen(Attributes{
		"role": role, "authenticatePeer": "yes", "tokenIssuer": "corp", "policyVhost": "tokens", "maxFrameSize": 512, "messageLoggingComponents": "all",
	})
}

var traceEverything = Section("log", Attributes{"module": "PROTOCOL", "enable": "trace+"}) + Section("log", Attributes{"module": "MESSAGE", "enable": "trace+"})

func expectNoToken(r *Router, tokens ...string) {
	r.T.Helper()
	r.AwaitLog(":FRAME:")
	log := strings.Join(r.Process.Log(), "\n")
	for _, token := range tokens {
		if strings.Contains(log, token[len(token)-20:]) || strings.Contains(log, token[50:70]) {
			r.T.Errorf("router %s has logged a token", r.ID)
		}
	}
}

// expectExpiry waits for the close of a connection whose token expires at a time.
func expectExpiry(c *Conn, at time.Time) {
	c.T.Helper()
	c.Patience = time.Hour
	c.Await("the close", func() bool { return c.PeerClose != nil })
	e, late := c.PeerClose.Error, time.Since(at)
	if e == nil || e.Condition != amqp.ErrCondConnectionForced || !strings.Contains(e.Description, "token has expired") || late < 0 || late > 3100*time.Millisecond {
		c.T.Errorf("closed %v after the expiry, with %v", late, e)
	}
}

// SEC 8.5: a connection ends with its token, and its unsettled messages have not failed.
func TestConnectionEndsWithItsToken(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "open", func(t *Simulation, role string) {
		r, port := tokenRouter(t, role)
		Start(r)
		end := time.Now().Add(90 * time.Second)
		s := LoginWith(t, port, "", TokenFor("alice", 90*time.Second, "apps"), "app").Session()
		s.Sender(Named, "q").Put(Text("held"))
		s.Receiver("q").Fetch("held")
		expectExpiry(s.Conn, end)
		r.Connect(t).Receiver("q").Fetch("held")
		if failures := fmt.Sprint(r.Query(t, "router", "recentFailures")); !strings.Contains(failures, "token expired") || !strings.Contains(failures, "corp:alice") {
			t.Errorf("failures: %s", failures)
		}
	})
	ForBothRoles(t, "before the open", func(t *Simulation, role string) {
		r, port := tokenRouter(t, role)
		Start(r)
		c := LoginWith(t, port, "", TokenFor("alice", time.Second, "apps"), "app", func(*amqp.Open) { time.Sleep(30 * time.Second) })
		expectExpiry(c, time.Now())
		if c.PeerOpen.OfferedCapabilities.HasSymbol("AMQP_CBS_V1_0") {
			t.Error("the connection was admitted")
		}
	})
}

// SEC 8.5: a sender that ignores the drain loses no presettled message that crosses the close.
func TestPresettledMessagesCrossTheExpiry(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		between func(*Session, *Sender)
		want    []string
	}{
		"and an unsettled one": {func(_ *Session, l *Sender) { l.Send(Text("unsettled")) }, []string{"first", "last"}},
		"and a new link with the same handle": {func(s *Session, l *Sender) {
			s.Conn.Do(func() { s.Conn.Write(s.Channel, &amqp.Detach{Handle: l.Handle, Closed: true}) })
		}, []string{"first"}},
		"and a long unsettled one": {func(_ *Session, l *Sender) { l.Send(Text(LargeBody(100 << 10))) }, []string{"first", "last"}},
	} {
		ForBothRoles(t, name, func(t *Simulation, role string) {
			r := Interior(t, "R", ProviderKey.Section(t, "corp"), QueueSection("q"))
			port := r.Listen(Attributes{"role": role, "authenticatePeer": "yes", "tokenIssuer": "corp"})
			Start(r)
			end := time.Now().Add(5 * time.Second).Truncate(time.Second)
			s := LoginWith(t, port, "", TokenFor("alice", 5*time.Second), "app").Session()
			l := s.Sender(Named, "q")
			l.AwaitCredit()
			s.Conn.Batch(func() { // these frames are in flight until the close has arrived
				l.Send(Text("first"), Presettled)
				c.between(s, l)
				l.Send(Text("last"), Presettled)
				expectExpiry(s.Conn, end)
			})
			time.Sleep(time.Second)
			r.Connect(t).Receiver("q").ExpectOnly(c.want...)
		})
	}
}

// SEC 8.5: a slow path delays the frames that cross the close. They have the rest of a transaction, and a presettled commit.
func TestNoCommitCrossesTheExpiry(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "presettled", func(t *Simulation, role string) {
		r, port := tokenRouter(t, role)
		Start(r)
		s := LoginWith(t, port, "", TokenFor("alice", 5*time.Second, "admins"), "app").Session()
		l, x := s.Sender(Named, "q"), s.Controller().Declare()
		l.Send(Text("first"), Presettled)
		x.Post(l, Text("work"))
		d := l.Prepare(Text(LargeBody(2000)), x.Enlist)
		d.SendUpTo(1000)
		time.Sleep(time.Second)
		s.Conn.Batch(func() {
			d.State = nil
			d.Finish()
			x.Controller.Send(Command(amqp.CodeDischarge, x.ID, false), Presettled)
			l.Send(Text("last"), Presettled)
			s.Conn.Await("the close", func() bool { return s.Conn.PeerClose != nil })
			time.Sleep(500 * time.Millisecond)
		})
		time.Sleep(time.Second)
		r.Connect(t).Receiver("q").ExpectOnly("first", "last")
	})
}

// SEC 8.6, 8.8.
func TestTokenRenewal(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "accepted", func(t *Simulation, role string) {
		r, port := tokenRouter(t, role)
		Start(r)
		s := LoginWith(t, port, "", TokenFor("alice", time.Minute, "apps"), "app").Session()
		s.Sender(Named, "q").Put(Text(LargeBody(100000))) // policy allows no other link or address, and no bytes for a long time
		var tokens []string
		for range 20 {
			time.Sleep(5 * time.Second)
			tokens = append(tokens, TokenFor("alice", time.Minute, "apps", strings.Repeat("long", 200)))
			l := s.Sender(Named, "$cbs")
			l.Put(Text(tokens[len(tokens)-1]))
			l.Detach()
		}
		expectExpiry(s.Conn, time.Now().Add(time.Minute-10*time.Millisecond))
		r.Agent(t).Await("queue", "q", Attributes{"msgDepth": 1})
		expectNoToken(r, tokens...)
	})
	ForBothRoles(t, "refused", func(t *Simulation, role string) {
		r, port := tokenRouter(t, role)
		Start(r)
		listener := r.Connect(t).Receiver("$cbs")
		listener.AcceptAll()
		end := time.Now().Add(time.Minute)
		s := LoginWith(t, port, "", TokenFor("alice", time.Minute, "admins"), "app").Session()
		l, valid := s.Sender(Named, "amqp:/$cbs"), TokenFor("alice", time.Hour, "admins", strings.Repeat("long", 200))
		for cause, d := range map[string]*Delivery{
			"for the user 'corp:bob'": l.Send(Text(TokenFor("bob", time.Hour, "admins"))),
			"user group":              l.Send(Text(TokenFor("alice", time.Hour, "apps"))),
			"has expired":             l.Send(Text(TokenFor("alice", -time.Hour, "admins"))),
			"bad signature":           l.Send(Text(issuertest.NewKey("k1").Token("alice", time.Hour, nil))),
			"too large":               l.Send(Text(LargeBody(30000))),
			"must be the token":       l.Send(&amqp.Message{Body: int64(1)}),
			"in a transaction":        l.Send(Text(valid), s.Controller().Declare().Enlist),
			"link whose target":       s.Sender(Anonymous, "$cbs").Send(Text(valid)),
		} {
			if got := d.ExpectOutcome(amqp.CodeRejected); !strings.Contains(got.String(), cause) {
				t.Errorf("%v, want %q", got, cause)
			}
		}
		s.Receiver("$cbs").ExpectRefusal()
		expectExpiry(s.Conn, end)
		expectNoToken(r, valid)
		if got := listener.Unread(); len(got) > 0 {
			t.Errorf("another client has received %v", Bodies(got))
		}
	})
}

func TestRenewalsAreBounded(t *testing.T) {
	t.Parallel()
	for name, add := range map[string]func(*Sender){
		"links": func(l *Sender) {
			a := SenderAttach()
			a.Target.Address = amqp.Some("$cbs")
			l.Session.SendAttach("$cbs", a)
		},
		"messages": func(l *Sender) {
			l.Limit++
			d := l.Prepare(Text("token"))
			d.TryWriteTransfer(&amqp.Transfer{}, d.Payload)
		},
	} {
		ForBothRoles(t, name, func(t *Simulation, role string) {
			r, port := tokenRouter(t, role)
			Start(r)
			c := LoginWith(t, port, "", TokenFor("alice", time.Hour, "apps"), "app")
			l := c.Session().Sender(Named, "$cbs")
			c.Do(func() {
				for range 20 {
					add(l)
				}
			})
			c.Await("the close", func() bool {
				return c.PeerClose != nil && c.PeerClose.Error.Condition == amqp.ErrCondResourceLimitExceeded
			})
		})
	}
}

// SEC 8.7: a connector renews its token from the file, and reads that again for each login.
func TestConnectorWithToken(t *testing.T) {
	t.Parallel()
	for mode, create := range map[string]func(testing.TB, string, ...string) *Router{"interior": Interior, "edge": Edge} {
		Simulated(t, mode, func(t *Simulation) {
			peer, file := create(t, "P", traceEverything), filepath.Join(t.TempDir(), "token")
			hub, port := tokenRouter(t, peer.Role())
			peer.Sections = append(peer.Sections, Section("connector", Attributes{"name": "up", "port": port, "role": peer.Role(), "saslTokenFile": file}))
			var tokens []string
			rotate := func(user string) {
				tokens = append(tokens, TokenFor(user, 30*time.Second, "admins", strings.Repeat("long", 200)))
				issuertest.WriteFile(t, file, tokens[len(tokens)-1]+"\n")
			}
			rotate("site")
			Start(hub, peer)
			peer.AwaitOnline(hub)
			l := peer.Connect(t).Sender(Named, "q")
			for range 4 {
				time.Sleep(20 * time.Second)
				rotate("site")
				l.Put(Text(""))
			}
			peer.Agent(t).Await("connector", "up", Attributes{"attempts": 1})

			time.Sleep(5 * time.Second)
			rotate("other")
			peer.AwaitLog("The token was not renewed")
			time.Sleep(time.Minute)
			peer.AwaitLog("the token has expired")
			rotate("site")
			l.Put(Text(""))
			hub.Agent(t).Await("queue", "q", Attributes{"msgDepth": 5})
			expectNoToken(hub, tokens...)
			expectNoToken(peer, tokens...)
		})
	}
}
