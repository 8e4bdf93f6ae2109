// Package security authenticates peers. It decides which SASL mechanisms a listener offers and a connector uses, verifies
// passwords (CFG sections 5.1 to 5.3), and builds TLS configurations from sslProfiles. The SASL exchange itself is in
// package amqp/sasl.
//
// LoadSASL reads the SASL configuration once; the result is safe for concurrent use. Credentials are reloaded whenever
// their file changes.
//
// The package fails closed. SASL.Lacking reports a listener that requires mechanisms which this version does not support,
// and such a listener must not listen.
package security
