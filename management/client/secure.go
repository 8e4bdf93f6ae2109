package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net"
	"slices"
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
	"qdrouter/internal/bearer"
	"qdrouter/internal/files/safefile"
	"qdrouter/security"
	"qdrouter/security/certs"
)

// tlsConfig loads the trust file and the client certificate, and returns a TLS configuration that verifies the router's
// certificate. It returns nil, nil unless the URL's scheme is amqps.
func (o Options) tlsConfig() (*tls.Config, error) {
	if o.URL.Scheme != SchemeAMQPS {
		return nil, nil
	}
	if o.loadedTLS != nil {
		return o.loadedTLS, nil
	}
	var roots *x509.CertPool // nil: the system's
	if o.TrustFile != "" {
		text, err := safefile.ReadArgument(o.TrustFile, safefile.Small)
		if err != nil {
			return nil, err
		}
		list, err := certs.ParseAll(text)
		if err != nil {
			return nil, Failf(classBadCertificate, "%s: %w", o.TrustFile, err)
		}
		roots = x509.NewCertPool()
		for _, c := range list {
			roots.AddCert(c)
		}
	}
	config := &tls.Config{
		ServerName: o.URL.Host,
		RootCAs:    roots,
		// crypto/tls cannot verify the chain without the host name, and ignores the subject's common name, on which the
		// certificates of old installations rely. VerifyConnection does both checks instead.
		InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			err := certs.VerifyServer(s.PeerCertificates, roots)
			if err == nil && !o.SkipHostVerify {
				err = certs.VerifyHost(s.PeerCertificates[0], o.URL.Host)
			}
			if err != nil {
				return fmt.Errorf("certificate verify failed: %w", err)
			}
			return nil
		},
	}
	if o.Certificate != "" {
		certificate, err := certs.LoadPair(o.Certificate, o.Key, o.KeyPassword)
		if err != nil {
			if _, missing := errors.AsType[*fs.PathError](err); missing {
				return nil, err
			}
			return nil, Failf(classBadCertificate, "%w", err)
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	return config, nil
}

// usesSASL reports whether there is a SASL layer (MG 11.2).
func (o Options) usesSASL() bool {
	return o.URL.Scheme == SchemeAMQPS || len(o.Mechanisms) > 0 || o.User != "" || o.Password != "" || o.Token != ""
}

// saslClient returns the client side of the SASL exchange on a socket, or nil if SASL is not used.
func (o Options) saslClient(nc net.Conn) *sasl.Client {
	if !o.usesSASL() {
		return nil
	}
	// The owner of Connect knows where its connection leads, and guards the credentials itself.
	return sasl.NewClient(o.mechanisms(o.Connect == nil && security.IsExposed(nc.RemoteAddr(), o.URL.Scheme == SchemeAMQPS)))
}

// isUnauthorized reports whether the router has closed the connection because it lacks a login or TLS.
func isUnauthorized(err error) bool {
	closed, ok := errors.AsType[*remoteCloseError](err)
	return ok && closed.reason != nil && closed.reason.Condition == amqp.ErrCondUnauthorizedAccess
}

// addMechanismHint extends a connection error with the mechanisms that the router offers and the options that they need, if the
// client could use none of them.
func addMechanismHint(err error, client *sasl.Client) error {
	if err == nil || client == nil || client.Mechanism() != "" || client.Offered() == nil {
		return err
	}
	if refusal, ok := errors.AsType[*amqp.Error](err); ok {
		err = errors.New(formatCondition(refusal))
	}
	var offers []string
	for i, name := range client.Offered() {
		offer := string(name)
		// Consecutive mechanisms that need the same options share one hint, after the last of them.
		if hint := optionsHint(name); i+1 == len(client.Offered()) || optionsHint(client.Offered()[i+1]) != hint {
			offer += hint
		}
		offers = append(offers, offer)
	}
	if offers == nil {
		offers = []string{"no mechanism (" + security.WithheldByListener + ")"}
	}
	return fmt.Errorf("%w; the router offers %s", err, strings.Join(offers, ", "))
}

// optionsHint names the command-line options that a mechanism needs, in parentheses after a space. It returns "" for an unknown
// mechanism.
func optionsHint(mechanism amqp.Symbol) string {
	name := strings.ToUpper(string(mechanism))
	switch {
	case name == sasl.Anonymous:
		return " (--sasl-mechanisms ANONYMOUS)"
	case name == sasl.External:
		return " (--ssl-certificate with --ssl-key)"
	case name == bearer.OAuthBearer || name == bearer.XOAuth2:
		return " (--token-file)"
	case security.TakesPassword(name):
		return " (--sasl-username with --sasl-password or --sasl-password-file)"
	}
	return ""
}

// mechanisms returns the SASL mechanisms that the options allow and have credentials for, best first. Without a certificate,
// EXTERNAL is used only if it is named explicitly.
func (o Options) mechanisms(exposed bool) []sasl.ClientMechanism {
	named := slices.ContainsFunc(o.Mechanisms, func(m string) bool { return strings.EqualFold(m, sasl.External) })
	return security.ClientMechanisms(security.ConnectorSettings{
		SASLMechanisms: strings.Join(o.Mechanisms, " "),
		Username:       o.User,
		Password:       o.Password,
		Token:          o.Token,
		TLS:            o.URL.Scheme == SchemeAMQPS && (o.Certificate != "" || named),
		Host:           o.URL.Host,
		Exposed:        exposed,
		Option:         "--sasl-mechanisms",
	})
}

// dialAndNegotiate connects to a router and returns the connection, ready for the first AMQP frame. It negotiates TLS if config is
// set, and SASL with the result of newClient, unless that is nil. Protocol headers are not pipelined: a router that expects a different header would close the
// socket with unread data, and the reset would discard its reply.
func (o Options) dialAndNegotiate(ctx context.Context, config *tls.Config, newClient func(net.Conn) *sasl.Client) (net.Conn, *sasl.Client, error) {
	connect := o.Connect
	if connect == nil {
		connect = func(ctx context.Context) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", o.URL.HostPort())
		}
	}
	raw, err := connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	client := newClient(raw)
	stop := context.AfterFunc(ctx, func() { raw.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	nc, err := negotiateLayers(ctx, raw, config, client)
	if err != nil {
		raw.Close()
	}
	return nc, client, err
}

// negotiateLayers runs the TLS handshake if config is set, the SASL exchange if client is set, and then the AMQP header exchange.
// It returns the connection to use from then on, and does not close nc on error.
func negotiateLayers(ctx context.Context, nc net.Conn, config *tls.Config, client *sasl.Client) (net.Conn, error) {
	if config != nil {
		tc := tls.Client(nc, config)
		if err := tc.HandshakeContext(ctx); err != nil {
			return nil, sslFailure(err)
		}
		nc = tc
	}
	if client != nil {
		if err := exchangeHeaders(nc, amqp.HeaderSASL); err != nil {
			if config != nil {
				// In TLS 1.3 the router verifies the client certificate after the client has finished its handshake, so a rejection
				// arrives here.
				err = sslFailure(err)
			}
			return nil, err
		}
		if err := authenticate(nc, client); err != nil {
			return nil, err
		}
	}
	return nc, exchangeHeaders(nc, amqp.HeaderAMQP)
}

func sslFailure(err error) error { return fmt.Errorf("SSL Failure: %w", err) }

// exchangeHeaders sends the protocol header want, and fails unless the peer replies with the same one.
func exchangeHeaders(nc net.Conn, want amqp.ProtocolHeader) error {
	if _, err := nc.Write(want[:]); err != nil {
		return err
	}
	var got amqp.ProtocolHeader
	if _, err := io.ReadFull(nc, got[:]); err != nil {
		return err
	}
	if got != want {
		return fmt.Errorf("unexpected protocol header %q", got[:])
	}
	return nil
}

// maxSASLFrame is the largest SASL frame that is accepted. The standard guarantees only 512 bytes, but a long list of mechanisms
// may need more.
const maxSASLFrame = 64 << 10

// authenticate runs the SASL exchange. It reads nothing beyond the outcome frame.
func authenticate(nc net.Conn, client *sasl.Client) error {
	for {
		var head [8]byte
		if _, err := io.ReadFull(nc, head[:]); err != nil {
			return err
		}
		h, _, err := amqp.ParseFrameHeader(head[:], math.MaxInt32)
		if err != nil {
			return err
		}
		if h.Type != amqp.FrameSASL || h.Size > maxSASLFrame {
			return fmt.Errorf("unexpected frame in the SASL exchange: type %d, %d bytes", h.Type, h.Size)
		}
		frame := make([]byte, h.Size)
		if _, err := io.ReadFull(nc, frame[copy(frame, head[:]):]); err != nil {
			return err
		}
		out, done, err := client.Frame(frame[4*int(h.DataOffset):], nil)
		if err != nil {
			return err
		}
		if done {
			return nil
		}
		if _, err := nc.Write(out); err != nil {
			return err
		}
	}
}
