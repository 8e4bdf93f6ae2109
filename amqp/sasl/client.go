package sasl

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/amqp"
)

// A ClientMechanism is the client's half of one exchange.
type ClientMechanism interface {
	// Name is the mechanism's name, upper case.
	Name() string

	// Initial is the initial response of sasl-init; nil sends none.
	Initial() []byte

	// Respond answers a challenge. An error ends the exchange.
	Respond(challenge []byte) ([]byte, error)

	// Finish is called when the server reports success, with the outcome's additional data or nil. An error means that the server
	// failed to authenticate itself.
	Finish(additional []byte) error
}

// noServerProof is embedded in mechanisms that do not authenticate the server.
type noServerProof struct{}

func (noServerProof) Finish([]byte) error { return nil }

// Withhold returns a mechanism that sends nothing. If it is the best that the server offers, the
// exchange fails with the reason, instead of falling back to a mechanism such as ANONYMOUS.
func Withhold(m ClientMechanism, reason string) ClientMechanism { return withheld{m, reason} }

type withheld struct {
	ClientMechanism
	reason string
}

type clientState uint8

const (
	awaitMechanisms clientState = iota
	awaitOutcome                // or a challenge
	clientDone
)

// A Client is the connecting end's half of one SASL exchange. It speaks first
// only with its header: the server's sasl-mechanisms opens the exchange.
type Client struct {
	usable    []ClientMechanism // best first
	offered   []amqp.Symbol
	state     clientState
	mechanism ClientMechanism // nil until chosen
	temporary bool
}

// NewClient returns the exchange of a connection we opened, which will use the
// first of usable that the server offers (CFG M11).
func NewClient(usable []ClientMechanism) *Client {
	return &Client{usable: usable}
}

// Frame takes the body of one SASL frame from the server and appends our answer
// to out. done says that authentication succeeded; the AMQP header is sent only
// then (CFG M13).
func (c *Client) Frame(body, out []byte) (newOut []byte, done bool, err error) {
	p, err := decode(body)
	if err != nil {
		return out, false, err
	}
	switch p := p.(type) {
	case *amqp.SASLMechanisms:
		if c.state != awaitMechanisms {
			return out, false, unexpected(p)
		}
		return c.choose(p.Mechanisms, out)
	case *amqp.SASLChallenge:
		if c.state != awaitOutcome {
			return out, false, unexpected(p)
		}
		response, err := c.mechanism.Respond(p.Challenge)
		if err != nil {
			return out, false, c.fail()
		}
		return amqp.AppendFrame(out, amqp.FrameSASL, 0, &amqp.SASLResponse{Response: nonNil(response)}), false, nil
	case *amqp.SASLOutcome:
		if c.state != awaitOutcome {
			return out, false, unexpected(p)
		}
		c.temporary = p.Code == amqp.SASLCodeSysTemp
		if p.Code != amqp.SASLCodeOK || c.mechanism.Finish(p.AdditionalData) != nil {
			return out, false, c.fail()
		}
		c.state = clientDone
		return out, true, nil
	default:
		return out, false, unexpected(p)
	}
}

func (c *Client) choose(offered []amqp.Symbol, out []byte) ([]byte, bool, error) {
	c.offered = offered
	for _, m := range c.usable {
		if !slices.ContainsFunc(offered, func(s amqp.Symbol) bool { return strings.EqualFold(string(s), m.Name()) }) {
			continue
		}
		if w, ok := m.(withheld); ok {
			refusal := c.fail()
			refusal.Description += ": " + w.reason
			return out, false, refusal
		}
		c.mechanism = m
		c.state = awaitOutcome
		init := amqp.SASLInit{Mechanism: amqp.Symbol(m.Name())}
		if initial := m.Initial(); initial != nil {
			init.InitialResponse = amqp.Some(initial)
		}
		return amqp.AppendFrame(out, amqp.FrameSASL, 0, &init), false, nil
	}
	return out, false, c.fail()
}

// fail ends the exchange with the text of CFG M12.
func (c *Client) fail() *amqp.Error {
	c.state = clientDone
	name := "none"
	if c.mechanism != nil {
		name = c.mechanism.Name()
	}
	return &amqp.Error{
		Condition:   amqp.ErrCondUnauthorizedAccess,
		Description: fmt.Sprintf("Authentication failed [mech=%s]", name),
	}
}

// FailedTemporarily reports whether the server's outcome says that the same credentials may succeed later.
func (c *Client) FailedTemporarily() bool { return c.temporary }

// Offered returns the server's mechanisms, or nil before sasl-mechanisms has arrived.
func (c *Client) Offered() []amqp.Symbol { return c.offered }

// Mechanism is the name of the mechanism chosen; empty before that.
func (c *Client) Mechanism() string {
	if c.mechanism == nil {
		return ""
	}
	return c.mechanism.Name()
}
