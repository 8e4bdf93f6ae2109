package security

import (
	"errors"
	"net"
	"slices"
	"strings"

	"qdrouter/amqp/sasl"
)

// This file keeps passwords and tokens off connections that a network can read, unless a setting names
// their mechanism (SEC 4.9).

// IsExposed reports whether a network can read a connection to peer. An address other than a TCP
// address is that of a connection within this process.
func IsExposed(peer net.Addr, hasTLS bool) bool {
	tcp, isTCP := peer.(*net.TCPAddr)
	return !hasTLS && isTCP && !tcp.IP.IsLoopback()
}

// NeedsTLS reports whether an exposed connection must not use a mechanism, because it sends the
// credentials themselves and is not among those that the settings name. All names are in upper case.
func NeedsTLS(mechanism string, named []string) bool {
	sendsCredentials := mechanism == sasl.Plain || mechanism == "LOGIN" || takesToken(mechanism)
	return sendsCredentials && !slices.Contains(named, mechanism)
}

// WithheldByListener says why a listener's offer lacks a mechanism for which [NeedsTLS] is true.
const WithheldByListener = "PLAIN and tokens need TLS unless the listener's saslMechanisms lists them"

// namedMechanisms returns the mechanisms that the listener's section or the SASL configuration lists.
func (s *SASL) namedMechanisms(l ListenerSettings) []string {
	return append(strings.Fields(strings.ToUpper(l.SASLMechanisms)), s.mechList...)
}

// CheckExposedLogin returns why a password or token must not reach the listener through an exposed
// HTTP request, or nil. Such a request carries the credentials as PLAIN does, whichever mechanism
// verifies them afterwards.
func (s *SASL) CheckExposedLogin(l ListenerSettings, isToken bool) error {
	named := s.namedMechanisms(l)
	if !NeedsTLS(sasl.Plain, named) || (isToken && slices.ContainsFunc(named, takesToken)) {
		return nil
	}
	return errors.New("this listener takes no password or token from another machine without TLS: use https, " +
		"or list PLAIN in the listener's saslMechanisms if a proxy provides TLS")
}
