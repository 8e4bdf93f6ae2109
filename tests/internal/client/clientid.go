package client

import (
	"strings"
	"testing"

	"qdrouter/amqp"
)

const SoleConnection = "sole-connection-for-container"

// UniqueID makes an open ask to be the only connection with its container id, as Qpid JMS does.
func UniqueID(o *amqp.Open) {
	o.DesiredCapabilities = amqp.AppendValue(nil, append(o.DesiredCapabilities.Symbols(), SoleConnection))
}

// EnforcementPolicy states which of two connections with one client id must end.
func EnforcementPolicy(value any) func(*amqp.Open) {
	return func(o *amqp.Open) {
		o.Properties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("sole-connection-enforcement-policy"), Value: value}})
	}
}

var CloseExisting = EnforcementPolicy(uint32(1))

// ClaimID opens a connection that asks for a unique id. The router may refuse it.
func ClaimID(t testing.TB, port int, id string, options ...func(*amqp.Open)) *Conn {
	t.Helper()
	return DialAs(t, port, id, append(options, UniqueID)...)
}

// mapValue returns the value of a symbol in an encoded map, or nil.
func mapValue(encoded amqp.Raw, key amqp.Symbol) any {
	decoded, _ := encoded.Value()
	m, _ := decoded.(amqp.Map)
	v, _ := m.Get(key)
	return v
}

// OffersUniqueID reports whether the peer enforces unique client ids.
func (c *Conn) OffersUniqueID() bool { return c.PeerOpen.OfferedCapabilities.HasSymbol(SoleConnection) }

// WasRefused reports whether the peer's open announces a close.
func (c *Conn) WasRefused() bool {
	return mapValue(c.PeerOpen.Properties, "amqp:connection-establishment-failed") == true
}

// ExpectHolder checks that the connection works, and has been promised its id.
func (c *Conn) ExpectHolder() *Conn {
	c.T.Helper()
	c.Session().End()
	if policy := mapValue(c.PeerOpen.Properties, "sole-connection-detection-policy"); !c.OffersUniqueID() || policy != uint32(1) {
		c.T.Fatalf("the open offers %v with the detection policy %v, want %s and 1", c.PeerOpen.OfferedCapabilities.Symbols(), policy, SoleConnection)
	}
	return c
}

// ExpectClosed waits for a close with a condition and an entry in its info.
func (c *Conn) ExpectClosed(condition, key amqp.Symbol, value any) {
	c.T.Helper()
	c.Await("the peer's close", func() bool { return c.PeerClose != nil })
	if e := c.PeerClose.Error; e == nil || e.Condition != condition || mapValue(e.Info, key) != value {
		c.T.Fatalf("the connection was closed with %+v, want %s and the info %s=%v", e, condition, key, value)
	}
}

// ExpectIDRefused checks for the frames that make Qpid JMS throw InvalidClientIDException.
func (c *Conn) ExpectIDRefused() {
	c.T.Helper()
	if !c.WasRefused() {
		c.T.Fatalf("a second connection with the id %q was admitted", c.Container)
	}
	c.ExpectClosed(amqp.ErrCondInvalidField, "invalid-field", amqp.Symbol("container-id"))
}

// ExpectIDTaken waits until the peer closes the connection because another one has taken its client id.
func (c *Conn) ExpectIDTaken() {
	c.T.Helper()
	c.ExpectClosed(amqp.ErrCondResourceLocked, "sole-connection-enforcement", true)
}

// HasLostID reports whether the router has refused or closed the connection for its client id.
func (c *Conn) HasLostID() bool {
	return c.WasRefused() || Locked(c, func() bool {
		return c.PeerClose != nil && c.PeerClose.Error != nil && strings.Contains(c.PeerClose.Error.Description, "client id")
	})
}
