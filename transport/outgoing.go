package transport

import (
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
	"qdrouter/internal/base/socket"
	"qdrouter/router"
)

// Outgoing serves the connections of one connector and holds the settings that they share.
type Outgoing struct {
	Router     *router.Router
	Options    router.ConnOptions // ID, Hostname and the security fields are set for each connection
	Mechanisms []sasl.ClientMechanism
	NoSASL     bool        // skip SASL, for a peer in this process
	User       string      // the user to report if a password mechanism is chosen
	TLS        *tls.Config // nil without TLS
	// Limit bounds the time from the connected socket to the peer's open.
	Limit time.Duration
	// BeforeOpen, if not nil, is called between the handshakes and the router's open. Its error ends the connection.
	BeforeOpen func() error
	// Upgrade, if not nil, is called after TLS, and returns the connection that carries AMQP, such as a WebSocket.
	Upgrade func(net.Conn) (net.Conn, error)
}

// Serve runs the connected socket nc as connection number id until it ends. hostname is sent in the open frame. opened is called
// with the peer's open and a function that describes the connection for the log. Serve returns the error that ended the connection,
// or nil after an orderly close.
//
// When ctx ends, Serve sends a close frame, and closes the socket if the peer does not answer within a second.
func (out *Outgoing) Serve(ctx context.Context, nc net.Conn, id uint64, hostname string, opened func(o *amqp.Open, text func() string)) error {
	defer nc.Close()
	o := out.Options
	o.ID, o.Hostname = id, hostname
	o.Endpoint = nc.RemoteAddr().String()
	var isOpen atomic.Bool
	limit := time.AfterFunc(out.Limit, func() {
		afterUnread(nc, func() {
			if !isOpen.Load() {
				nc.Close()
			}
		})
	})
	defer limit.Stop()
	top := nc // the layer that carries AMQP: nc, or TLS or a WebSocket over it
	o.Opened = func(open *amqp.Open, text func() string) {
		isOpen.Store(true)
		limit.Stop()
		socket.LimitFrames(top, open)
		if opened != nil {
			opened(open, text)
		}
	}
	stop := context.AfterFunc(ctx, func() { nc.Close() })
	if out.TLS != nil {
		tc, err := startTLS(nc, nil, tls.Client, out.TLS)
		if err != nil {
			stop()
			return err
		}
		o.Security, top = securityOf(tc), tc
	}
	if out.Upgrade != nil {
		upgraded, err := out.Upgrade(top)
		if err != nil {
			stop()
			return err
		}
		top = upgraded
	}
	h := &handshake{nc: top, maxFrame: max(o.MaxFrameSize, maxSASLFrame)}
	if !out.NoSASL {
		if err := out.authenticate(h, &o); err != nil {
			stop()
			return err
		}
	}
	if err := exchangeHeader(h, amqp.HeaderAMQP, "AMQP"); err != nil {
		stop()
		return err
	}
	stop()
	if out.BeforeOpen != nil {
		if err := out.BeforeOpen(); err != nil {
			return err
		}
	}
	if o.Role.OfRouters() {
		socket.LimitUnsent(nc)
	}
	s := socket.New(top)
	c := out.Router.NewConn(o, s)
	ended := make(chan struct{})
	closing := context.AfterFunc(ctx, func() {
		c.Close(nil)
		t := time.NewTimer(socket.LingerTimeout)
		defer t.Stop()
		select {
		case <-t.C:
			nc.Close()
		case <-ended:
		}
	})
	c.Start()
	err := runConn(top, s, c, h.rest())
	close(ended)
	closing()
	return err
}

// authenticate runs the client's side of SASL (CFG 5.2). On success it sets SASL and Authenticated in o, and User unless the
// mechanism is ANONYMOUS or EXTERNAL.
func (out *Outgoing) authenticate(h *handshake, o *router.ConnOptions) error {
	if err := exchangeHeader(h, amqp.HeaderSASL, "SASL"); err != nil {
		return err
	}
	client := sasl.NewClient(out.Mechanisms)
	for {
		body, err := h.readSASLFrame()
		if err != nil {
			return err
		}
		answer, done, err := client.Frame(body, nil)
		if err != nil {
			return err
		}
		if len(answer) > 0 {
			if _, err := h.nc.Write(answer); err != nil {
				return disconnectError{err}
			}
		}
		if done {
			o.SASL, o.Authenticated = client.Mechanism(), true
			if o.SASL != sasl.Anonymous && o.SASL != sasl.External {
				o.User = out.User
			}
			return nil
		}
	}
}
