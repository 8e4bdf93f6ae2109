package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
	"qdrouter/internal/testkit/sockettest"
	"qdrouter/router"
)

// scriptedService starts a service that accepts PLAIN with the password "secret". introduce holds the properties of its open frame;
// if it is nil, the service disconnects before its open.
func scriptedService(t *testing.T, introduce amqp.Map) *Service {
	t.Helper()
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer nc.Close()
				h := &handshake{nc: nc, maxFrame: maxRelayedFrame}
				server := sasl.NewServer(sasl.Offer{sasl.OfferPlain(func(_, password string) error {
					if password != "secret" {
						return errors.New("wrong")
					}
					return nil
				}), sasl.OfferAnonymous(), sasl.OfferExternal()})
				if _, err := h.readHeader(); err != nil {
					return
				}
				nc.Write(server.Start(amqp.HeaderSASL[:]))
				for done := false; !done; {
					body, err := h.readSASLFrame()
					if err != nil {
						return
					}
					var out []byte
					out, done, err = server.Frame(body, nil)
					nc.Write(out)
					if err != nil {
						return
					}
				}
				if introduce == nil {
					return
				}
				h.readHeader()
				nc.Write(append(amqp.HeaderAMQP[:], frame(0, &amqp.Open{Properties: amqp.AppendValue(nil, introduce)})...))
				h.readFrame(amqp.FrameAMQP)
			}()
		}
	}()
	return &Service{Name: "service", Context: t.Context(), Dial: func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", ln.Addr().String())
	}}
}

// CFG 6, SEC 5: a client is admitted only after the service has opened, and under the name that the service gives.
func TestAuthenticationService(t *testing.T) {
	alice := amqp.Map{{Key: amqp.Symbol("authenticated-identity"), Value: amqp.Map{{Key: amqp.Symbol("sub"), Value: "alice"}}}}
	gone := scriptedService(t, alice)
	gone.Dial = func(context.Context) (net.Conn, error) { return nil, errors.New("nobody there") }
	only := scriptedService(t, alice)
	only.Mechanisms = []string{"SCRAM-SHA-1"}
	for _, tt := range []struct {
		name, password string
		service        *Service
		offered        string
		user           string // expected in the connection's description; "" if the client is refused
	}{
		{"right", "secret", scriptedService(t, alice), "PLAIN", "user=alice"},
		{"wrong password", "guess", scriptedService(t, alice), "PLAIN", ""},
		{"the service names no user", "secret", scriptedService(t, amqp.Map{}), "PLAIN", "user=(null)"},
		{"the service disconnects before its open", "secret", scriptedService(t, nil), "PLAIN", ""},
		{"the service is unreachable", "secret", gone, "", ""},
		{"saslMechanisms", "secret", only, "", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ours, theirs := sockettest.TCPPair(t)
			defer theirs.Close()
			opened := make(chan string, 1)
			in := &Incoming{Router: newRouter(t), Service: tt.service, RequireAuth: true, Limit: testTimeout, Log: noLog{},
				Options: router.ConnOptions{Incoming: true, MaxFrameSize: 512, Opened: func(_ *amqp.Open, text func() string) { opened <- text() }}}
			served := make(chan *router.Failure, 1)
			go func() { served <- in.Serve(ours, nil) }()
			theirs.SetDeadline(time.Now().Add(testTimeout))
			out := &Outgoing{Mechanisms: []sasl.ClientMechanism{sasl.PlainClient("u", tt.password)}}
			h := &handshake{nc: theirs, maxFrame: maxRelayedFrame}
			client := sasl.NewClient(out.Mechanisms)
			exchangeHeader(h, amqp.HeaderSASL, "SASL")
			var err error
			for done := false; !done && err == nil; {
				var body, answer []byte
				if body, err = h.readSASLFrame(); err == nil {
					answer, done, err = client.Frame(body, nil)
					theirs.Write(answer)
				}
			}
			var names []string
			for _, m := range client.Offered() {
				names = append(names, string(m))
			}
			if got := strings.Join(names, " "); got != tt.offered || (err == nil) != (tt.user != "") {
				t.Errorf("offered %q, then %v; want %q", got, err, tt.offered)
			}
			if tt.user != "" {
				theirs.Write(append(amqp.HeaderAMQP[:], frame(0, &amqp.Open{ContainerID: "c"})...))
				if text := <-opened; !strings.Contains(text, tt.user) {
					t.Errorf("opened as %s, want %s", text, tt.user)
				}
			}
			theirs.Close()
			if f := <-served; tt.user == "" && f == nil && err == nil {
				t.Error("the refusal was reported neither to the client nor as a failure")
			}
		})
	}
}

// CFG V6, SEC 5.3 to 5.5.
func TestParseIdentity(t *testing.T) {
	permit := func(what ...any) amqp.Array { return amqp.Array{Items: what} }
	authz := func(v any) amqp.Map { return amqp.Map{{Key: amqp.Symbol("address-authz"), Value: v}} }
	for _, tt := range []struct {
		name       string
		properties any
		user       string
		grants     *router.Grants
	}{
		{"nothing", nil, "", nil},
		{"a name that is no map", amqp.Map{{Key: amqp.Symbol("authenticated-identity"), Value: "guest"}}, "", nil},
		{"keys that are strings", amqp.Map{{Key: "authenticated-identity", Value: amqp.Map{{Key: "sub", Value: "a"}}}}, "a", nil},
		{"nothing permitted", authz(amqp.Map{}), "", &router.Grants{}},
		{"an invalid grant permits nothing", authz("all"), "", &router.Grants{}},
		{"permissions", authz(amqp.Map{
			{Key: "foo", Value: permit("send", "recv")}, {Key: "bar", Value: permit("recv", "sending")}, {Key: "baz", Value: "send"}}),
			"", &router.Grants{Send: []string{"foo"}, Receive: []string{"foo", "bar"}}},
	} {
		user, grants := parseIdentity(tt.properties)
		if user != tt.user || !reflect.DeepEqual(grants, tt.grants) {
			t.Errorf("%s: %q, %s, want %q, %s", tt.name, user, fmt.Sprint(grants), tt.user, fmt.Sprint(tt.grants))
		}
	}
}
