package sasl

import (
	"testing"

	"qdrouter/amqp"
)

// CFG M4, M8: EXTERNAL is offered only to a client with a certificate, which alone determines its identity.
func TestExternalRequiresACertificate(t *testing.T) {
	offer := Offer{OfferExternal(), OfferAnonymous()}
	init := func(response string) []byte {
		return body(&amqp.SASLInit{Mechanism: External, InitialResponse: amqp.Some([]byte(response))})
	}
	for _, tt := range []struct {
		name, certified, response, want string
		offered                         int
	}{
		{"with a certificate", "CN=alice", "", "CN=alice", 2},
		{"with a certificate and another's name", "CN=alice", "CN=root", "CN=alice", 2},
		{"without", "", "CN=alice", "", 1},
	} {
		s := NewServer(offer.To(tt.certified))
		if got := frames(t, s.Start(nil))[0].(*amqp.SASLMechanisms).Mechanisms; len(got) != tt.offered {
			t.Errorf("%s: offered %v, want %d mechanisms", tt.name, got, tt.offered)
		}
		if _, done, err := s.Frame(init(tt.response), nil); done != (tt.want != "") || s.User() != tt.want {
			t.Errorf("%s: done %v as %q, %v, want %q", tt.name, done, s.User(), err, tt.want)
		}
	}
	if _, done, _ := NewServer(offer).Frame(init("CN=alice"), nil); done {
		t.Error("EXTERNAL admitted a client without a certificate")
	}
}
