// Package socket reads and writes the AMQP connections of the router and the broker.
//
// New selects one of five implementations of Socket:
//
//	tcpSocket        TCP                          waits in the runtime's poller, without a buffer
//	tlsSocket        TLS over TCP                 as TCP; decrypts the records of one socket read at a time
//	websocketSocket  WebSocket over TCP or TLS    as TCP; removes and adds the WebSocket framing
//	pipeSocket       an in-process Pipe           as TCP, without system calls
//	streamSocket     any other net.Conn           waits in Read, with a small buffer
//
// The first four are polled: the reader stays within one raw read for the life of the connection. It borrows a buffer,
// passes the data to a Receiver in place, and returns the buffer when the socket is empty. Any goroutine that has output
// tries a non-blocking write; the owner of the connection starts a writer goroutine only for the bytes that did not fit.
// A streamSocket cannot tell whether a write would block, so it has a writer goroutine of its own.
package socket
