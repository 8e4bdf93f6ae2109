package client

import (
	"cmp"
	"context"
	"net"

	"qdrouter/amqp"
	"qdrouter/internal/bearer"
)

// A Stream is a connection on which TLS, SASL and the protocol headers are done. Its owner runs
// AMQP on it, starting with the open frame.
type Stream struct {
	net.Conn
	Hostname   string         // the hostname that the open frame should state
	Properties amqp.Raw       // the connection properties that the open frame should state
	Tokens     *bearer.Source // the source of renewed tokens; nil if the token cannot change
}

// DialStream connects and logs in as [Dial] does, but sends no frames.
func DialStream(ctx context.Context, opts Options) (*Stream, error) {
	opts.Timeout = cmp.Or(opts.Timeout, defaultTimeout)
	tokens, err := opts.loadToken()
	if err != nil {
		return nil, err
	}
	tlsConfig, err := opts.tlsConfig()
	if err != nil {
		return nil, err
	}
	s := &Stream{Hostname: opts.URL.Host, Properties: openProperties(opts.Product), Tokens: tokens}
	err = (&Conn{opts: opts}).runStep(ctx, "Opening connection", func(ctx context.Context) (err error) {
		s.Conn, _, err = opts.dialAndNegotiate(ctx, tlsConfig, opts.saslClient)
		return err
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Options returns the options for a further connection to the same router. They include the
// contents of the TLS files, because a pipe can be read only once.
func (c *Conn) Options() Options { return c.opts }

// openProperties returns the connection properties that name the client's product.
func openProperties(product string) amqp.Raw {
	return amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: cmp.Or(product, defaultProduct)}})
}
