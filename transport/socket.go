package transport

import (
	"net"

	"qdrouter/internal/base/socket"
)

// Pipe and Websocket embed the types of internal/base/socket. They cannot be aliases: apidiff counts a type that moves to another
// package as an incompatible change. These two aliases only keep the embedded fields unexported.
type (
	pipe      = socket.Pipe
	websocket = socket.Websocket
)

// A Pipe is one end of a buffered in-process connection. It implements net.Conn, and its TryWrite method writes
// without blocking.
type Pipe struct{ *pipe }

// NewPipe returns both ends of a new in-process connection.
func NewPipe() (a, b *Pipe) {
	x, y := socket.NewPipe()
	return &Pipe{x}, &Pipe{y}
}

// A Websocket is the server side of a WebSocket that carries AMQP. It implements net.Conn.
type Websocket struct{ *websocket }

// NewWebsocket wraps nc after the HTTP upgrade. unread holds the bytes that were read after the HTTP request.
func NewWebsocket(nc net.Conn, unread []byte) *Websocket {
	return &Websocket{socket.NewWebsocket(nc, unread)}
}

// Dismiss closes nc in a way that lets the peer read the last bytes written to it. It blocks for up to a second.
func Dismiss(nc net.Conn) { socket.Dismiss(nc) }
