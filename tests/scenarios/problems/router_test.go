// Package problems tests the routers' lists of problems (MG 18). All times are virtual.
package problems

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/problem"
	"qdrouter/security/certs/testca"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { Main(m) }

// A scene is the router A, whose list a test reads, with its neighbour B and the edge router E.
type scene struct {
	*Simulation
	a, b, e                           *Router
	users, restricted, closed, strict int // ports at A
	tenant                            int // a port at E
}

func startScene(t *Simulation) *scene {
	s := &scene{Simulation: t, b: Interior(t, "B", QueueSection("far"))}
	s.a = Interior(t, "A", Section("policy", Attributes{"enableVhostPolicy": "yes", "maxConnections": 10}), RouterVhost("$default", AnyAddress),
		strings.Replace(RouterVhost("strict", AnyAddress), `"allowUserIdProxy": true, `, "", 1),
		Section("vhost", Attributes{"hostname": "closed"})).Join(s.b)
	s.e = Edge(t, "E").Join(s.a)
	s.users, s.restricted, s.closed = s.a.WithUsers("$default"), s.a.Group("shop", "normal", `"targets": "public"`), s.a.Listen(Attributes{"policyVhost": "closed"})
	s.strict = s.a.Listen(Attributes{"policyVhost": "strict"})
	s.tenant = s.e.Listen(Attributes{"multiTenant": true, "policyVhost": "acme"})
	Start(s.b, s.a, s.e)
	s.a.AwaitOnline(s.b)
	time.Sleep(10 * time.Second)
	return s
}

func (s *scene) create(entityType string, values Attributes) (remove func()) {
	s.a.Agent(s).MustCreate(entityType, "made", values)
	return func() { s.a.Agent(s).Must("DELETE", entityType, "made", nil) }
}

func (s *scene) speak(text string) func() {
	socket, err := s.Dial(s.a.Clients)
	if err != nil {
		s.Fatal(err)
	}
	fmt.Fprint(socket, text)
	time.Sleep(time.Second)
	socket.Close()
	return nil
}

// consume sends ten messages to a consumer at A, which handles each.
func (s *scene) consume(handle func(*Delivery), options ...LinkOption) func() {
	session := DialAs(s, s.a.Clients, "worker").Session()
	l, sender := session.Receiver("plain", options...), session.Sender(Named, "plain")
	for _, body := range Numbers(0, 10) {
		sender.Send(Text(body))
		handle(l.Fetch(body))
	}
	return session.Conn.Close
}

func (s *scene) writeUsers(text string) {
	if err := os.WriteFile(fmt.Sprint(s.a.Settings["usersFile"]), []byte(text), 0o600); err != nil {
		s.Fatal(err)
	}
}

// repeat sends n anonymous messages, one a second.
func repeat(session *Session, to string, n int) func() {
	l := session.Sender(Anonymous, to)
	for range n {
		l.Send(Text("m"))
		time.Sleep(time.Second)
	}
	return nil
}

func (s *scene) exchange() (remove func()) {
	remove = s.create("router.config.exchange", Attributes{"address": "sensors"})
	s.create("router.config.binding", Attributes{"exchangeName": "made", "bindingKey": "a/+", "nextHopAddress": "plain"})
	repeat(s.a.Connect(s), "sensors", 5)
	return remove
}

func kill(r *Router) func() {
	r.Process.Kill()
	return func() { Start(r) }
}

// listed returns the problems of a router, except the remarks on its configuration.
func listed(r *Router) []problem.Listed {
	return slices.DeleteFunc(r.Problems(), func(p problem.Listed) bool { return p.Kind == problem.Configuration })
}

func TestProblemIsListedUntilItEnds(t *testing.T) {
	t.Parallel()
	for i, c := range []struct {
		kind         problem.Kind
		severity     problem.Severity
		status, text string
		begin        func(*scene) (end func()) // nil for an incident
	}{
		{problem.ConnectorDown, problem.Critical, "FAIL", "no connection to the router", func(s *scene) func() { return kill(s.b) }},
		{problem.BrokerOffline, problem.Critical, "FAIL", "of router B has been offline", func(s *scene) func() { return kill(s.b) }},
		{problem.RouterLost, problem.Warning, "FAIL", "lost edge router E", func(s *scene) func() { return kill(s.e) }},
		{problem.Unavailable, problem.Critical, "FAIL", "queue far is unavailable", func(s *scene) func() {
			s.a.Connect(s).Receiver("far")
			return kill(s.b)
		}},
		{problem.WrongListener, problem.Critical, "FAIL", "wrong listener of router B", func(s *scene) func() {
			return s.create("connector", Attributes{"host": "127.0.0.1", "port": fmt.Sprint(s.b.Clients), "role": "inter-router"})
		}},
		{problem.AutoLinkDown, problem.Warning, "FAIL", "The broker absent, which has jobs, is not connected", func(s *scene) func() {
			return s.create("router.config.autoLink", Attributes{"address": "jobs", "direction": "in", "containerId": "absent"})
		}},
		{problem.ListenerDown, problem.Critical, "FAIL", "Listener made", func(s *scene) func() {
			return s.create("listener", Attributes{"host": "127.0.0.1", "port": fmt.Sprint(s.b.Clients)})
		}},
		{problem.CredentialsFile, problem.Critical, "FAIL", "line 1: want user:password", func(s *scene) func() {
			s.writeUsers("alice\n")
			return func() { s.writeUsers("alice:alice\n") }
		}},
		{problem.CertificateExpiry, problem.Critical, "FAIL", "root expires in 1 days", func(s *scene) func() {
			ca := testca.Authority(s, x509.Certificate{Subject: pkix.Name{CommonName: "root"}, NotAfter: time.Now().Add(48 * time.Hour)})
			caFile, _ := ca.Write(s, s.Scratch, "ca")
			cert, key := ca.Issue(s, x509.Certificate{Subject: pkix.Name{CommonName: "A"}, NotAfter: time.Now().AddDate(1, 0, 0)}).Write(s, s.Scratch, "own")
			defer s.a.Agent(s).Await("sslProfile", "made", Attributes{"certificateDaysLeft": 1})
			return s.create("sslProfile", Attributes{"caCertFile": caFile, "certFile": cert, "privateKeyFile": key})
		}},
		{problem.NoReceiver, problem.Warning, "FAIL", "No receiver is attached to plain", func(s *scene) func() { return s.a.Connect(s).Sender(Named, "plain").Detach }},
		{problem.ConsumerStuck, problem.Critical, "FAIL", "has not settled 10 messages", func(s *scene) func() { return s.consume(func(*Delivery) {}) }},
		{problem.ConsumerRejects, problem.Warning, "FAIL", "has rejected 10 of 10", func(s *scene) func() {
			return s.consume(func(d *Delivery) { d.Settle(amqp.AppendRejected(nil, nil)) })
		}},
		{problem.ConnectionLimit, problem.Critical, "FAIL", "maxConnections reached", func(s *scene) func() {
			for range 11 {
				socket, _ := s.Dial(s.a.Clients)
				defer socket.Close()
			}
			time.Sleep(time.Second)
			return nil
		}},
		{problem.ConnectionRefused, problem.Warning, "FAIL", "Connection of guest", func(s *scene) func() { DialAs(s, s.closed, "guest"); return nil }},
		{problem.LinkRefused, problem.Warning, "FAIL", "for secret refused", func(s *scene) func() {
			Dial(s, s.restricted).Session().Sender(Named, "secret")
			return nil
		}},
		{problem.Unroutable, problem.Info, "warn", `"typo" are not delivered: no receiver`, func(s *scene) func() {
			s.a.Connect(s).Sender(Anonymous, "typo").Send(Text("m"))
			return nil
		}},
		{problem.Unroutable, problem.Info, "warn", `"secret" are not delivered: amqp:unauthorized-access`, func(s *scene) func() {
			Dial(s, s.restricted).Session().Sender(Anonymous, "secret").Send(Text(LargeBody(300000)))
			return nil
		}},
		{problem.Unroutable, problem.Info, "warn", "reply addresses are not delivered: amqp:unauthorized-access", func(s *scene) func() {
			Dial(s, s.restricted).Session().Sender(Anonymous, "_topo/0/A/temp.1").Send(Text("m"))
			return nil
		}},
		{problem.Unroutable, problem.Info, "warn", `"public" are not delivered: amqp:`, func(s *scene) func() {
			s.a.Connect(s).Receiver("public").AcceptAll()
			Dial(s, s.strict).Session().Sender(Named, "public").Send(&amqp.Message{Properties: &amqp.Properties{UserID: []byte("other")}})
			return nil
		}},
		{problem.ExchangeUnmatched, problem.Info, "info", "Exchange made (matchMethod amqp) has dropped 5", (*scene).exchange},
		{problem.StaleReplyAddress, problem.Info, "info", `temp.1" are not delivered`, func(s *scene) func() { return repeat(s.a.Connect(s), "amqp:/_topo/0/A/temp.1", 10) }},
		{problem.StaleReplyAddress, problem.Info, "info", "behind router B", func(s *scene) func() { return repeat(s.b.Connect(s), "amqp:/_topo/0/A/temp.1", 10) }},
		{problem.Unroutable, problem.Info, "warn", `behind router E for "acme/typo"`, func(s *scene) func() { return repeat(Dial(s, s.tenant).Session(), "typo", 1) }},
		{problem.RouterFlaps, problem.Warning, "warn", "keeps losing its connection to router", func(s *scene) func() {
			for range 5 {
				heal := s.CutOff(s.b)
				time.Sleep(2 * time.Second)
				heal()
				time.Sleep(8 * time.Second)
			}
			return nil
		}},
		{problem.HandshakeFailed, problem.Info, "warn", "PROXY header", func(s *scene) func() { return s.speak("PROXY TCP4 127.0.0.1 127.0.0.1 1 2\r\n") }},
		{problem.HandshakeFailed, problem.Info, "warn", "PROXY header", func(s *scene) func() { return s.speak("\r\n\r\n\x00\r\nQUIT\n\x20\x00\x00\x00") }},
		{problem.HandshakeFailed, problem.Info, "warn", "GET /", func(s *scene) func() { return s.speak("GET / HTTP/1.1\r\n\r\n") }},
		{problem.HandshakeFailed, problem.Info, "warn", "speaks AMQP 0-9-1", func(s *scene) func() { return s.speak("AMQP\x00\x00\x09\x01") }},
	} {
		Simulated(t, fmt.Sprint(i, " ", c.kind), func(t *Simulation) {
			s := startScene(t)
			began, end := time.Now(), c.begin(s)
			time.Sleep(2 * time.Minute)
			all := listed(s.a)
			if !slices.ContainsFunc(all, func(p problem.Listed) bool {
				return p.Kind == c.kind && p.Severity == c.severity && strings.Contains(p.Text, c.text) && p.Remedy != "" && p.Since.Sub(began).Abs() < time.Minute
			}) {
				t.Errorf("%+v, want a %v with %q since %v", all, c.severity, c.text, began)
			}
			t.ExpectReport(s.a, "doctor", c.status+".*"+regexp.QuoteMeta(c.text), map[string]string{"info": "FAIL|warn |no address", "warn": "FAIL", "FAIL": "no router lists"}[c.status])
			if end == nil {
				time.Sleep(problem.Window)
			} else {
				end()
				time.Sleep(20 * time.Second)
			}
			for _, p := range listed(s.a) {
				if end == nil || p.Last.IsZero() {
					t.Errorf("after its end: %+v", p)
				}
			}
		})
	}
}

// startWithOneAutoLink starts a router that has clients of a waypoint, and an autolink in only one direction.
func startWithOneAutoLink(t *Simulation, direction string, r *Router) *Router {
	b := t.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ})
	r.Sections = append(r.Sections, WaypointSection("jobs"), BrokerConnector(b.Name, b.Port, nil), AutoLink("jobs", b.Name, direction, nil))
	Start(r)
	DialAs(t, r.Clients, "worker").Session().Receiver("jobs").AcceptAll()
	r.Connect(t).Sender(Named, "jobs")
	return r
}

func TestReportsNameTheCause(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		address, why, doctor, unwanted string
		begin                          func(*Simulation) (asked *Router)
	}{
		"exchange": {"sensors", "^sensors: Exchange made", "mqtt like", "No receiver", func(t *Simulation) *Router {
			s := startScene(t)
			s.exchange()
			return s.a
		}},
		"late replies": {"_topo/0/A/temp.1", "No sender or receiver", "no address is blocked", "not delivered", func(t *Simulation) *Router {
			s := startScene(t)
			repeat(s.a.Connect(t), "_topo/0/A/temp.1", 3)
			return s.a
		}},
		"stale reply address at an edge": {"amqp:/_edge/E/temp.1", "Next: .*reply-to", "info .*temp.1", "FAIL", func(t *Simulation) *Router {
			s := startScene(t)
			repeat(s.b.Connect(t), "amqp:/_edge/E/temp.1", 10)
			time.Sleep(2 * time.Minute)
			return s.a
		}},
		"multicast within an edge": {"acme/x", "", "no address is blocked", "not delivered", func(t *Simulation) *Router {
			section := Section("address", Attributes{"prefix": "acme/x", "distribution": "multicast"})
			a := Interior(t, "A", section)
			e := Edge(t, "E", section).Join(a)
			port := e.Listen(Attributes{"multiTenant": true, "policyVhost": "acme"})
			Start(a, e)
			time.Sleep(10 * time.Second)
			session := Dial(t, port).Session()
			session.Receiver("x").AcceptAll()
			repeat(session, "x", 3)
			return a
		}},
		"multicast in a failover": {"x", "No sender", "warn .* such as x may have missed.*\n.*use a topic", "plain", func(t *Simulation) *Router {
			section := Section("address", Attributes{"prefix": "x", "distribution": "multicast"})
			a := Interior(t, "A", section)
			e := Edge(t, "E", section).Join(a)
			Start(a, e)
			e.Connect(t).Receiver("x").AcceptAll()
			e.Connect(t).Receiver("plain").AcceptAll()
			time.Sleep(10 * time.Second)
			KillAndWait(a)
			Start(a)
			return a
		}},
		"mistyped by an anonymous sender": {"ordres", "^ordres: Messages of .* Did you mean orders", "Did you mean orders", "No sender", func(t *Simulation) *Router {
			a := Interior(t, "A", QueueSection("orders"))
			Start(a)
			repeat(a.Connect(t), "ordres", 1)
			return a
		}},
		"consumer at a waypoint": {"q", "has not settled", "warn .*has not settled", "FAIL", func(t *Simulation) *Router {
			a := Interior(t, "A", QueueSection("q"))
			Start(a)
			a.Publish("q", "m")
			a.Connect(t).Receiver("q", func(a *amqp.Attach) { a.Source.Capabilities = Symbols("qd.waypoint.2") }).Fetch("m")
			time.Sleep(2 * time.Minute)
			return a
		}},
		"no autolink from the broker": {"jobs", "^jobs: Consumer worker .* an autoLink with direction in", "warn .* an autoLink", "FAIL", func(t *Simulation) *Router {
			return startWithOneAutoLink(t, "out", Interior(t, "A"))
		}},
		"no autolink to the broker": {"jobs", "^jobs: No receiver .* direction out.*\n.*--autolinks", "FAIL .* autoLink with direction out", "direction in", func(t *Simulation) *Router {
			return startWithOneAutoLink(t, "in", Interior(t, "A"))
		}},
		"autolink to the broker beyond a split": {"jobs", "^jobs: The network may be split.* direction out", "no connection", "direction in", func(t *Simulation) *Router {
			return startWithOneAutoLink(t, "in", Interior(t, "A").Join(Interior(t, "B")))
		}},
		"autolink beyond a split": {"jobs", "^jobs: The network may be split.* no router that answered", "no connection", "warn .*autoLink", func(t *Simulation) *Router {
			return startWithOneAutoLink(t, "out", Interior(t, "A").Join(Interior(t, "B")))
		}},
		"autolink beyond a lost uplink": {"jobs", "^jobs: .*no connection.* no router that answered", "no connection", "warn .*autoLink", func(t *Simulation) *Router {
			return startWithOneAutoLink(t, "out", Edge(t, "E").Join(Interior(t, "B")))
		}},
		"not replicated": {"x", "queue x at router A is not replicated", "no router lists", "orders is not", func(t *Simulation) *Router {
			p := StartSitePair(t, []string{QueueSection("x"), Section("queue", Attributes{"name": "copied", "generateQueueEvents": 1})}, nil)
			p.First.Publish("copied", "m")
			time.Sleep(time.Second)
			t.ExpectReport(p.Hub, "copied", "router B was offered", "not replicated")
			t.ExpectReport(p.Hub, "orders", "not blocked", "not replicated")
			return p.Hub
		}},
		"leaked sessions": {"x", "No sender", "info +Client leaky .* 3 sessions", "modest", func(t *Simulation) *Router {
			a := Interior(t, "A")
			port := a.Listen(Attributes{"maxSessions": 3})
			Start(a)
			for name, sessions := range map[string]int{"leaky": 3, "modest": 2} {
				c := DialAs(t, port, name)
				for range sessions {
					c.Session()
				}
			}
			return a
		}},
		"interior router at an edge listener": {"x", "wrong listener", "Router B is unreachable: .* wrong listener", "slow", func(t *Simulation) *Router {
			a := Interior(t, "A")
			Start(a, Interior(t, "B", Section("connector", Attributes{"host": "127.0.0.1", "port": a.Listen(Attributes{"role": "edge"}), "role": "inter-router"})))
			return a
		}},
		"no uplink": {"x", "^x: Edge router E .* no connector of role edge", "info .*its connector up .* has role normal", "FAIL|warn ", func(t *Simulation) *Router {
			a := Interior(t, "A")
			e := Edge(t, "E", Section("connector", Attributes{"name": "up", "host": "127.0.0.1", "port": a.Clients}))
			Start(a, e)
			return e
		}},
		"lost site": {"orders", "Next: .*qdreplicate --promote", `offline.*\n.*-r B --replication .*qdreplicate --promote`, "ext: .*forget|at in-process", func(t *Simulation) *Router {
			p := StartSitePair(t, nil, nil)
			p.First.Process.Kill()
			return p.Hub
		}},
		"quota": {"jobs.2", "maxQueues", `refused.*\n.*raise the limit`, "client's address", func(t *Simulation) *Router {
			a := Interior(t, "A", Section("queueTemplate", Attributes{"prefix": "jobs", "maxQueues": 1}))
			Start(a)
			a.Publish("jobs.1", "m")
			a.Connect(t).Sender(Named, "jobs.2")
			return a
		}},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := c.begin(t)
			time.Sleep(30 * time.Second)
			t.ExpectReport(r, c.address, c.why, c.unwanted)
			t.ExpectReport(r, "doctor", c.doctor, c.unwanted)
		})
	}
}

func TestTenantReadsOnlyItsOwnProblems(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Interior(t, "A")
		r.ConnectTo(t.FreePort())
		ports := []int{r.Listen(Attributes{"multiTenant": true, "policyVhost": "acme"}), r.Listen(Attributes{"multiTenant": true, "policyVhost": "beta"})}
		Start(r)
		acme, beta := Dial(t, ports[0]).Session(), Dial(t, ports[1]).Session()
		for i := range 3 * problem.MaxOfKind {
			acme.Sender(Named, fmt.Sprint("nowhere", i))
		}
		acme.Sender(Anonymous, "beta/forged").Send(Text("m"))
		time.Sleep(time.Minute)
		beta.Sender(Anonymous, "typo").Send(Text("m"))
		beta.Sender(Named, "<b>\x1b[2J; $(id)")
		time.Sleep(time.Second)
		var got []string
		for _, p := range ProblemsAt(TenantsAgent(t, beta)) {
			got = append(got, p.Address)
		}
		if want := []string{"beta/<b>\x1b[2J; $(id)", "beta/typo"}; !slices.Equal(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
		t.ExpectReport(r, "doctor", "FAIL +291 more problems of the kind no-receiver", "\x1b")
		acme.Conn.Close()
		t.ExpectReport(r, "doctor", regexp.QuoteMeta(`attached to beta/<b>\x1b[2J`), "\x1b")
	})
}

func TestDoctorComparesMembers(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*Router){
		"ok +cluster members have the same": func(*Router) {},
		`warn.*C.*\(policy enableVhostPolicy\)`: func(r *Router) {
			r.ReplaceSection(LimitedPolicy("")[0], Section("policy", Attributes{"enableVhostPolicy": "no"}))
		},
		`warn.*C.*\(vhost extra\)`: func(r *Router) { r.Sections = append(r.Sections, RouterVhost("extra", AnyAddress)) },
		`warn.*\(vhost limited groups \$default maxSenders\)`: func(r *Router) {
			r.ReplaceSection(LimitedPolicy(`"maxSenders": 5`)[2], LimitedPolicy(`"maxSenders": 6`)[2])
		},
		"warn.*C.*different users": func(r *Router) { r.WithUsers("$default") },
	} {
		Simulated(t, want, func(t *Simulation) {
			c := NewCluster(t, slices.Clip(LimitedPolicy(`"maxSenders": 5`)))
			change(c.Members[2])
			Start(c.Members...)
			c.AwaitLeader()
			time.Sleep(20 * time.Second)
			t.ExpectReport(c.Members[0], "doctor", want, "FAIL")
		})
	}
}

func TestBusyConsumerIsNoProblem(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		s := startScene(t)
		session := s.a.Connect(t)
		l, sender := session.Receiver("plain"), session.Sender(Named, "plain")
		for _, m := range Numbered(20) {
			sender.Send(m)
		}
		for _, body := range Numbers(0, 20) {
			d := l.Fetch(body)
			time.Sleep(20 * time.Second)
			if all := listed(s.a); len(all) > 0 {
				t.Fatalf("%+v", all)
			}
			Accept(d)
		}
	})
}

func TestConsumerOfAnExternalQueue(t *testing.T) {
	t.Parallel()
	for want, handle := range map[string]func(*Delivery){
		"FAIL.*has rejected 10 of 10":       func(d *Delivery) { d.Settle(amqp.AppendRejected(nil, nil)) },
		"FAIL.*has not settled 10 messages": func(*Delivery) {},
	} {
		Simulated(t, want, func(t *Simulation) {
			r, b := Interior(t, "A", WaypointSection("jobs")), t.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ})
			r.LinkTo(b, "jobs", nil)
			Start(r)
			time.Sleep(10 * time.Second)
			l := r.Connect(t).Receiver("jobs")
			for i, m := range Numbered(10) {
				b.Put("jobs", m)
				handle(l.Fetch(fmt.Sprint(i)))
			}
			time.Sleep(2 * time.Minute)
			t.ExpectReport(r, "doctor", want, "no router lists")
			if all := listed(r); len(all) != 1 || all[0].Severity != problem.Warning {
				t.Errorf("want one warning: %+v", all)
			}
		})
	}
}

func TestStandbyAutoLinkIsNoWarning(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		a := Interior(t, "A", WaypointSection("jobs"))
		a.LinkTo(t.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ}), "jobs", nil)
		b := Interior(t, "B", WaypointSection("jobs"), Section("autoLink", Attributes{"address": "jobs", "direction": "out", "containerId": "X"})).Join(a)
		Start(a, b)
		time.Sleep(time.Minute)
		if all := listed(b); len(all) != 1 || all[0].Severity != problem.Info {
			t.Errorf("want one note: %+v", all)
		}
		b.Agent(t).MustCreate("router.config.autoLink", "absent", Attributes{"address": "jobs", "direction": "in", "containerId": "Y"})
		b.Connect(t).Receiver("jobs")
		if all := listed(b); len(all) == 0 || all[0].Severity != problem.Warning {
			t.Errorf("want a warning about Y: %+v", all)
		}
	})
}

func TestLinkRouteInOneDirection(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		b := t.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ})
		r := Interior(t, "A", BrokerConnector(b.Name, b.Port, nil), Section("linkRoute", Attributes{"prefix": "x", "direction": "in", "connection": b.Name}))
		Start(r)
		time.Sleep(10 * time.Second)
		publishTen(r.Connect(t))
		t.ExpectReport(r, "doctor", "no address is blocked", "bypasses")
		DialAs(t, r.Clients, "worker").Session().Receiver("x").AcceptAll()
		t.ExpectReport(r, "doctor", "warn .*worker .* no linkRoute with direction out", "FAIL")
	})
}

func TestEachMessageIsCountedOnce(t *testing.T) {
	t.Parallel()
	named := func(s *Session, m *amqp.Message) { s.Sender(Named, "x").Put(m) }
	anonymous := func(s *Session, m *amqp.Message) { s.Sender(Anonymous, "x").Put(m) }
	for name, c := range map[string]struct {
		distribution, consumerAt, fate string
		send                           func(*Session, *amqp.Message)
	}{
		"named":               {"balanced", "A", "delivered", named},
		"anonymous":           {"balanced", "A", "delivered", anonymous},
		"anonymous, local":    {"balanced", "E", "delivered", anonymous},
		"multicast":           {"multicast", "A", "delivered", named},
		"anonymous multicast": {"multicast", "E", "delivered", anonymous},
		"transaction": {"multicast", "E", "sent presettled", func(s *Session, m *amqp.Message) {
			x := s.Controller().Declare()
			x.Post(s.Sender(Named, "x"), m)
			x.Commit()
		}},
	} {
		Simulated(t, name, func(t *Simulation) {
			section := Section("address", Attributes{"prefix": "x", "distribution": c.distribution})
			a := Interior(t, "A", section, QueueSection("q"))
			e := Edge(t, "E", section).Join(a)
			Start(a, e)
			map[string]*Router{"A": a, "E": e}[c.consumerAt].Connect(t).Receiver("x").AcceptAll()
			time.Sleep(time.Minute)
			c.send(e.Connect(t), Text("small"))
			c.send(e.Connect(t), Text(LargeBody(900000)))
			t.ExpectReport(a, "x", "offered 2 messages: 2 "+c.fate, "not delivered")
		})
	}
}

func TestListedWarningHidesNoFailure(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		s := startScene(t)
		DialAs(t, s.b.Clients, "consumer", AsProton).Session().Receiver("x").Grant(10)
		s.b.Connect(t).Sender(Named, "x").Prepare(Text(LargeBody(3000000))).SendUpTo(2000000)
		time.Sleep(time.Second)
		s.a.Connect(t).Sender(Named, "x").Send(Text("m"))
		time.Sleep(time.Minute)
		t.ExpectReport(s.a, "doctor", "(?s)FAIL +Address x is blocked.*warn .* halfway", "no router lists")
	})
}

func TestConsumerOfAQueueBeyondAnEdgeIsNotMissing(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		a := Interior(t, "A", WaypointSection("jobs"))
		e, b := Edge(t, "E", WaypointSection("jobs")).Join(a), t.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ})
		e.LinkTo(b, "jobs", nil)
		Start(a, e)
		time.Sleep(10 * time.Second)
		l := a.Connect(t).Receiver("jobs")
		a.Connect(t).Sender(Named, "jobs").Put(Text("m"))
		Accept(l.Fetch("m"))
		l.Grant(1)
		time.Sleep(time.Minute)
		t.ExpectReport(a, "jobs", "no messages are waiting", "No receiver")
		l.Detach()
		t.ExpectReport(a, "jobs", "No receiver", "Not known")
	})
}

// The broker judges a consumer that has its own link there. The router judges one at a waypoint, or on a link route to any broker.
func TestWhoListsAnIdleConsumer(t *testing.T) {
	t.Parallel()
	template := Section("queueTemplate", Attributes{"prefix": "q"})
	route := func(direction string) string {
		return Section("linkRoute", Attributes{"prefix": "q.x", "direction": direction, "connection": "X"})
	}
	for name, c := range map[string]struct{ sections, capability, kinds, status string }{
		"queue":                   {QueueSection("q.x"), "queue", "[consumer-idle]", "warn"},
		"template":                {template, "queue", "[consumer-idle]", "warn"},
		"waypoint":                {QueueSection("q.x"), "qd.waypoint.2", "[consumer-idle]", "warn"},
		"route of a template":     {template, "qd.waypoint.2", "[consumer-idle consumer-idle]", "warn"},
		"route":                   {route("in") + route("out"), "queue", "[consumer-stuck]", "FAIL"},
		"route beside a template": {template + route("in") + route("out"), "queue", "[consumer-idle]", "FAIL"},
	} {
		Simulated(t, name, func(t *Simulation) {
			b := t.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ})
			a := Interior(t, "A", BrokerConnector(b.Name, b.Port, nil), c.sections)
			Start(a)
			time.Sleep(10 * time.Second)
			a.Connect(t).Sender(Named, "q.x").Put(Text("m"))
			DialAs(t, a.Clients, "worker").Session().Receiver("q.x", func(a *amqp.Attach) { a.Source.Capabilities = Symbols(amqp.Symbol(c.capability)) }).Fetch("m")
			time.Sleep(2 * time.Minute)
			var kinds []problem.Kind
			for _, p := range listed(a) {
				kinds = append(kinds, p.Kind)
			}
			if slices.Sort(kinds); fmt.Sprint(kinds) != c.kinds {
				t.Errorf("the problems are %v, want %s", kinds, c.kinds)
			}
			t.ExpectReport(a, "doctor", c.status+" .*worker .*has not settled", map[string]string{"warn": "FAIL", "FAIL": "no address is blocked"}[c.status])
		})
	}
}

// Router B has no section for the address. Its default agrees with the section of router A, or yields to a multicast one.
func TestDefaultDistributionIsCompared(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ atA, atB, want string }{
		{"multicast", "multicast", "routers checked: A, B"},
		{"multicast", "closest", "routers treat each configured address alike"},
		{"closest", "multicast", "is (closest at router A but multicast at router B|multicast at router B but closest at router A)"},
	} {
		Simulated(t, c.atA+" and "+c.atB, func(t *Simulation) {
			a := Interior(t, "A", Section("address", Attributes{"prefix": "news", "distribution": c.atA}))
			b := Interior(t, "B").Join(a)
			b.Settings = Attributes{"defaultDistribution": c.atB}
			Start(a, b)
			time.Sleep(time.Minute)
			t.ExpectReport(a, "doctor", c.want, "balanced")
		})
	}
}
