package transport

import (
	"net"

	"qdrouter/internal/socket"
)

// A Pipe is one end of a buffered in-process connection. It implements net.Conn.
type Pipe = socket.Pipe

// NewPipe returns both ends of a new in-process connection.
func NewPipe() (a, b *Pipe) { return socket.NewPipe() }

// A Websocket is the server side of a WebSocket that carries AMQP. It implements net.Conn.
type Websocket = socket.Websocket

// NewWebsocket wraps nc after the HTTP upgrade. unread holds the bytes that were read after the HTTP request.
func NewWebsocket(nc net.Conn, unread []byte) *Websocket { return socket.NewWebsocket(nc, unread) }

// Dismiss closes nc in a way that lets the peer read the last bytes written to it. It blocks for up to a second.
func Dismiss(nc net.Conn) { socket.Dismiss(nc) }
