package bearer

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"qdrouter/amqp/sasl"
)

// The SASL mechanisms for tokens: that of RFC 7628, and its predecessor, which more AMQP libraries have.
const (
	OAuthBearer = "OAUTHBEARER"
	XOAuth2     = "XOAUTH2"
)

// separator ends each field in the initial response of both mechanisms.
const separator = "\x01"

// An Exchange is the server's side of one client's login with a token.
type Exchange struct {
	Verify Verifier

	// The result. Both are zero if the client has sent no token.
	Identity Identity
	Refusal  error
}

// Login returns the result of a successful exchange, or nil. x may be nil.
func (x *Exchange) Login() *Login {
	if x == nil || x.Refusal != nil || x.Identity.User == "" {
		return nil
	}
	return &Login{x.Identity, x.Verify}
}

// Offer returns the mechanism OAUTHBEARER, XOAUTH2 or PLAIN. If passwords is not nil, it checks a password of PLAIN that is no token.
func (x *Exchange) Offer(name string, passwords sasl.Verifier) sasl.Choice {
	return sasl.Choice{Name: name, New: func() sasl.Mechanism { return &mechanism{Exchange: x, name: name, passwords: passwords} }}
}

type mechanism struct {
	*Exchange
	name       string
	passwords  sasl.Verifier
	byPassword sasl.Mechanism // set if the client has sent a password
	challenged bool
}

// Step ignores the user name that the client states, because the token decides.
func (m *mechanism) Step(response []byte) (challenge []byte, done bool, err error) {
	switch {
	case m.Refusal != nil: // the client has acknowledged the error challenge
		return nil, false, m.Refusal
	case response == nil && !m.challenged:
		m.challenged = true
		return nil, false, nil
	}
	token, ok := tokenOf(m.name, string(response))
	if m.passwords != nil && !IsJWT(token) {
		m.byPassword = sasl.OfferPlain(m.passwords).New()
		return m.byPassword.Step(response)
	}
	if !ok {
		return nil, false, errors.New("malformed " + m.name + " response")
	}
	m.Identity, m.Refusal = m.Verify(context.Background(), token)
	if m.Refusal != nil && m.name == OAuthBearer && !errors.Is(m.Refusal, sasl.ErrTemporary) { // RFC 7628 §3.2.2
		return []byte(`{"status":"invalid_token"}`), false, nil
	}
	return nil, m.Refusal == nil, m.Refusal
}

func (m *mechanism) User() string {
	if m.byPassword != nil {
		return m.byPassword.User()
	}
	return m.Identity.User
}

// tokenOf returns the token in the initial response of a mechanism.
func tokenOf(name, response string) (token string, ok bool) {
	if name == sasl.Plain {
		fields := strings.Split(response, "\x00")
		return fields[len(fields)-1], len(fields) == 3
	}
	if name == OAuthBearer && !strings.HasPrefix(response, "n,") && !strings.HasPrefix(response, "y,") { // there is no channel binding
		return "", false
	}
	for field := range strings.SplitSeq(response, separator) {
		if value, found := strings.CutPrefix(field, "auth="); found {
			scheme, token, _ := strings.Cut(value, " ")
			return token, value == "" || strings.EqualFold(scheme, "Bearer") // an empty value asks for the error challenge
		}
	}
	return "", false
}

// ClientMechanisms returns the mechanisms that present a token, best first. user is for servers that need a name, and may be "".
func ClientMechanisms(user, token string) []sasl.ClientMechanism {
	user = cmp.Or(user, "token")
	auth := separator + "auth=Bearer " + token + separator + separator
	return []sasl.ClientMechanism{client{OAuthBearer, "n,," + auth, separator}, client{XOAuth2, "user=" + user + auth, ""}, sasl.PlainClient(user, token)}
}

type client struct{ name, initial, acknowledgement string }

func (c client) Name() string { return c.name }

func (c client) Initial() []byte { return []byte(c.initial) }

// Respond acknowledges the error challenge, which the failed outcome follows.
func (c client) Respond([]byte) ([]byte, error) { return []byte(c.acknowledgement), nil }

func (client) Finish([]byte) error { return nil }
