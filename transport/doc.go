// Package transport connects sockets to the router. It exchanges protocol headers, negotiates TLS and SASL, and then runs
// the read loop that feeds a router.Conn.
//
// Incoming serves the connections of a listener and Outgoing those of a connector. The socket I/O itself is in
// internal/base/socket, which the broker also uses.
package transport
