package proof

import (
	"errors"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
)

const (
	alice  = "alice@example.com"
	secret = "correct horse, Grüße"
)

var errWrong = errors.New("wrong")

// knowing admits alice by each mechanism.
func knowing(t testing.TB) sasl.Offer {
	t.Helper()
	wrong := func(string) error { return errWrong }
	offer := sasl.Offer{OfferDigestMD5(`a "realm"`, Accounts[string]{Wrong: wrong, Find: func(user string) (string, error) {
		if user != alice {
			return "\x00nobody's", nil
		}
		return secret, nil
	}})}
	for _, m := range SCRAMs {
		keys, err := m.Keys(secret, "salt", MinIterations)
		if err != nil {
			t.Fatal(err)
		}
		offer = append(offer, m.Offer(Accounts[Keys]{Wrong: wrong, Find: func(user string) (Keys, error) {
			k := keys
			if user != alice {
				k.StoredKey = make([]byte, m.Size())
			}
			return k, nil
		}}))
	}
	return offer
}

// talk runs an exchange and returns the results of the server and the client.
func talk(t *testing.T, offer sasl.Offer, m sasl.ClientMechanism) (user string, server, client error) {
	t.Helper()
	s, c := sasl.NewServer(offer), sasl.NewClient([]sasl.ClientMechanism{m})
	toClient := s.Start(nil)
	for range 5 {
		toServer, done, err := c.Frame(toClient[8:], nil)
		if err != nil || done {
			return s.User(), server, err
		}
		if toClient, _, server = s.Frame(toServer[8:], nil); toClient == nil {
			t.Fatalf("the server ended the exchange without an outcome: %v", server)
		}
	}
	t.Fatal("the exchange did not finish")
	return
}

// CFG M9, SEC 4.4: both ends interoperate, and only the right password is accepted.
func TestProof(t *testing.T) {
	clients := func(user, password string) []sasl.ClientMechanism {
		all := []sasl.ClientMechanism{DigestMD5Client(user, password, "host")}
		for _, m := range SCRAMs {
			all = append(all, m.Client(user, password))
		}
		return all
	}
	for _, tt := range []struct {
		name, user, password, want string
	}{
		{"right", alice, secret, alice},
		{"wrong password", alice, secret + " ", ""},
		{"no password", alice, "", ""},
		{"unknown user", `b"o\b=,`, secret, ""},
	} {
		for _, m := range clients(tt.user, tt.password) {
			t.Run(m.Name()+"/"+tt.name, func(t *testing.T) {
				user, server, client := talk(t, knowing(t), m)
				if ok := tt.want != ""; user != tt.want || (server == nil) != ok || (client == nil) != ok {
					t.Errorf("authenticated as %q; server: %v, client: %v; want %q", user, server, client, tt.want)
				}
				if tt.want == "" && !strings.HasPrefix(server.(*amqp.Error).Description, errWrong.Error()) {
					t.Errorf("server: %v, want the error of Accounts", server)
				}
			})
		}
	}
}

// RFC 5802 §3: the client rejects a server that does not know the password's keys.
func TestServerThatProvesNothing(t *testing.T) {
	for _, m := range []sasl.ClientMechanism{DigestMD5Client(alice, secret, "host"), SCRAMs[0].Client(alice, secret)} {
		c := sasl.NewClient([]sasl.ClientMechanism{m})
		frame := func(p amqp.Performative) error {
			_, _, err := c.Frame(p.Append(nil), nil)
			return err
		}
		if err := frame(&amqp.SASLMechanisms{Mechanisms: []amqp.Symbol{amqp.Symbol(m.Name())}}); err != nil {
			t.Fatal(err)
		}
		if frame(&amqp.SASLOutcome{Code: amqp.SASLCodeOK, AdditionalData: []byte("v=AAAA")}) == nil {
			t.Errorf("%s: the client accepted an outcome without a valid server proof", m.Name())
		}
	}
}

// Other brokers send their proof with the outcome (AMQP 1.0 part 5 §5.3.3.6).
func TestProofWithTheOutcome(t *testing.T) {
	m := SCRAMs[1].Client(alice, secret)
	choice := knowing(t)[2]
	server := choice.New()
	first, _, _ := server.Step(m.Initial())
	final, err := m.Respond(first)
	if err != nil {
		t.Fatal(err)
	}
	proof, _, err := server.Step(final)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Finish(proof); err != nil {
		t.Error(err)
	}
}

// The client rejects iteration counts that would take minutes, or that would make guessing the password cheap (RFC 7677 §4).
func TestIterationsAreBounded(t *testing.T) {
	for n, ok := range map[string]bool{"1": false, "4095": false, "4096": true, "1048577": false, "99999999999999999999999": false} {
		m := SCRAMs[1].Client(alice, secret)
		_, nonce, _ := strings.Cut(string(m.Initial()), ",r=")
		if _, err := m.Respond([]byte("r=" + nonce + "x,s=c2FsdA==,i=" + n)); (err == nil) != ok {
			t.Errorf("%s iterations: %v, want success %v", n, err, ok)
		}
	}
}

// RFC 2831 §4.
func TestDigestOfTheStandard(t *testing.T) {
	d := map[string]string{"username": "chris", "realm": "elwood.innosoft.com", "nonce": "OA6MG9tEQGm2hh", "nc": "00000001",
		"cnonce": "OA6MHXh6VqTrRk", "digest-uri": "imap/elwood.innosoft.com", "charset": "utf-8"}
	for method, want := range map[string]string{"AUTHENTICATE": "d388dad90d4bbd760a152321f2143af7", "": "ea40f60335c427b5527b84dbabcdfffd"} {
		if got := digest(d, "secret", method); got != want {
			t.Errorf("%q: %s, want %s", method, got, want)
		}
	}
}

func TestDirectives(t *testing.T) {
	for text, want := range map[string]string{
		`a=b`:                         "b",
		` , a = b ,c="d"`:             "b",
		`a="b,\"c\\",d=e`:             `b,"c\`,
		`realm="x",realm="y",a="b" ,`: "b",
		`a=`:                          "",
		`a="b`:                        "error",
		`a="b"c`:                      "error",
		`a=b,a=c`:                     "error",
		`a`:                           "error",
	} {
		d, err := parseDirectives(text)
		if got := d["a"]; got != want && (want != "error" || err == nil) {
			t.Errorf("%s: %q, %v, want %q", text, got, err, want)
		}
		if _, ok := d["realm"]; ok && d["realm"] != "x" {
			t.Errorf("%s: realm %q, want the first", text, d["realm"])
		}
	}
}

// No response makes a server panic or admit a client without the password, and no challenge makes a client panic or trust the
// server.
func FuzzProof(f *testing.F) {
	offer := knowing(f)
	f.Add(uint8(0), `username="alice@example.com",realm="a",nonce="x",cnonce="y",nc=00000001,qop=auth,digest-uri="amqp/h",response=00`, "")
	f.Add(uint8(0), `realm="a",nonce="b",qop="auth,auth-int",charset=utf-8,algorithm=md5-sess`, "rspauth=00")
	f.Add(uint8(1), "n,,n=alice@example.com,r=abc", "c=biws,r=abc,p=AAAA")
	f.Add(uint8(2), "y,a=x,n==2C=3D,r=", "r=abc,s=c2FsdA==,i=4096")
	f.Add(uint8(3), "p=tls-unique,,n=u,r=a", "v=AAAA")
	f.Add(uint8(3), "00,,", "v=") // no proof, after a message that was refused
	f.Fuzz(func(t *testing.T, which uint8, first, second string) {
		server := offer[int(which)%len(offer)].New()
		for _, response := range []string{first, second, second, first} {
			if _, done, err := server.Step([]byte(response)); err != nil {
				break
			} else if done {
				t.Fatalf("authenticated as %q without the password", server.User())
			}
		}
		clients := []sasl.ClientMechanism{DigestMD5Client(alice, secret, "h"), SCRAMs[0].Client(alice, secret)}
		client := clients[int(which)%len(clients)]
		client.Initial()
		for _, challenge := range []string{first, second} {
			if iterations(challenge) > MinIterations { // allowed, and slow
				return
			}
			if _, err := client.Respond([]byte(challenge)); err != nil {
				break
			}
		}
		if client.Finish([]byte(second)) == nil {
			t.Fatal("trusted")
		}
	})
}
