package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
	"qdrouter/router"
	"qdrouter/security"
)

// A Service is an external AMQP server that authenticates the clients of a listener (CFG 6). The router opens one connection to it
// for each client and relays the SASL exchange frame by frame. The service's open frame then supplies the client's identity and
// permissions.
type Service struct {
	Name       string // host:port
	Host       string
	Realm      string   // sent as the hostname of sasl-init; "" for none
	Mechanisms []string // the mechanisms that may be relayed, in upper case; nil for all
	Version    string   // the router's version, sent in its open frame

	// Dial connects to the service. The connection is closed when Context ends.
	Dial    func(context.Context) (net.Conn, error)
	Context context.Context
	TLS     func() (*tls.Config, error) // nil without TLS
}

// serviceTimeout bounds the wait for each reply of the service (CFG V9).
const serviceTimeout = 10 * time.Second

// maxRelayedFrame is the maximum size of a relayed SASL frame in bytes. It exceeds maxSASLFrame because frames may carry tokens.
const maxRelayedFrame = 16 << 10

// A saslRelay is the connection to the service for one client.
type saslRelay struct {
	service *Service
	h       *handshake
	stop    func() bool
	offered []amqp.Symbol

	// Set once the client is authenticated.
	user   string
	grants *router.Grants
}

// A serviceError is a failure of the service, as opposed to a refusal of the client.
type serviceError struct{ err error }

func (e serviceError) Error() string { return "authentication service: " + e.err.Error() }

// connect opens a connection to the service, with TLS if configured, and reads its list of mechanisms. The caller must close the
// relay. Any error is a serviceError.
func (s *Service) connect() (*saslRelay, error) {
	ctx, cancel := context.WithTimeout(s.Context, serviceTimeout)
	defer cancel()
	nc, err := s.Dial(ctx)
	if err != nil {
		return nil, serviceError{err}
	}
	raw := nc
	r := &saslRelay{service: s, stop: context.AfterFunc(s.Context, func() { raw.Close() })}
	nc.SetDeadline(time.Now().Add(serviceTimeout))
	if s.TLS != nil {
		config, err := s.TLS()
		if err == nil {
			nc, err = startTLS(nc, nil, tls.Client, config)
		}
		if err != nil {
			r.stop()
			raw.Close()
			return nil, serviceError{err}
		}
	}
	r.h = &handshake{nc: nc, maxFrame: maxRelayedFrame}
	if err := r.readMechanisms(); err != nil {
		r.close()
		return nil, serviceError{err}
	}
	return r, nil
}

// readMechanisms exchanges the SASL header and reads the sasl-mechanisms frame into r.offered.
func (r *saslRelay) readMechanisms() error {
	if err := exchangeHeader(r.h, amqp.HeaderSASL, "SASL"); err != nil {
		return err
	}
	p, err := r.readSASL()
	if err != nil {
		return err
	}
	m, ok := p.(*amqp.SASLMechanisms)
	if !ok {
		return fmt.Errorf("expected sasl-mechanisms, got %T", p)
	}
	r.offered = m.Mechanisms
	return nil
}

func (r *saslRelay) close() {
	r.stop()
	r.h.nc.Close()
}

// readSASL reads and decodes one SASL frame.
func (r *saslRelay) readSASL() (amqp.Performative, error) {
	body, err := r.h.readSASLFrame()
	if err != nil {
		return nil, err
	}
	p, _, err := amqp.DecodeSASL(body)
	return p, err
}

// offer returns the service's mechanisms that may be relayed (SEC 5.1). It omits those that are bound to the client's own TLS
// connection or that add a security layer, and ANONYMOUS if authenticate is set. Credentials are
// exposed if either the client's connection or the service's is.
func (r *saslRelay) offer(authenticate bool, peer *security.Peer) sasl.Offer {
	exposed := peer.Exposed || security.IsExposed(r.h.nc.RemoteAddr(), r.service.TLS != nil)
	var offer sasl.Offer
	for _, name := range r.offered {
		upper := strings.ToUpper(string(name))
		switch {
		case upper == sasl.External || strings.HasPrefix(upper, "GSS") || strings.HasSuffix(upper, "-PLUS"):
		case upper == sasl.Anonymous && authenticate:
		case r.service.Mechanisms != nil && !slices.Contains(r.service.Mechanisms, upper):
		case exposed && security.NeedsTLS(upper, r.service.Mechanisms):
			peer.Withheld = true
		default:
			offer = append(offer, sasl.Choice{Name: string(name), New: func() sasl.Mechanism { return &relayedMechanism{saslRelay: r, name: name} }})
		}
	}
	return offer
}

// A relayedMechanism passes a SASL exchange between the client and the service without interpreting it.
type relayedMechanism struct {
	*saslRelay
	name     amqp.Symbol
	initSent bool
}

var errNotAuthenticated = errors.New("refused by the authentication service")

// Step forwards one response to the service and returns its challenge (CFG V4). When the service accepts the client, Step fetches
// the client's identity and permissions, and returns done. The error is errNotAuthenticated if the service refuses the client, and
// otherwise a serviceError.
func (m *relayedMechanism) Step(response []byte) (challenge []byte, done bool, err error) {
	var p amqp.Performative = &amqp.SASLResponse{Response: response}
	if !m.initSent {
		m.initSent = true
		init := &amqp.SASLInit{Mechanism: m.name}
		if response != nil { // an absent response differs from an empty one (SEC 5.6)
			init.InitialResponse = amqp.Some(response)
		}
		if m.service.Realm != "" {
			init.Hostname = amqp.Some(m.service.Realm)
		}
		p = init
	}
	m.h.nc.SetDeadline(time.Now().Add(serviceTimeout))
	if _, err := m.h.nc.Write(amqp.AppendFrame(nil, amqp.FrameSASL, 0, p)); err != nil {
		return nil, false, serviceError{err}
	}
	answer, err := m.readSASL()
	if err != nil {
		return nil, false, serviceError{err}
	}
	switch answer := answer.(type) {
	case *amqp.SASLChallenge:
		return answer.Challenge, false, nil
	case *amqp.SASLOutcome:
		if answer.Code != amqp.SASLCodeOK {
			return nil, false, errNotAuthenticated
		}
		// The client gets its outcome only after the service has supplied its identity (CFG V5, SEC 5.2).
		if err := m.fetchIdentity(); err != nil {
			return nil, false, serviceError{err}
		}
		return nil, true, nil
	}
	return nil, false, serviceError{fmt.Errorf("unexpected %T", answer)}
}

func (m *relayedMechanism) User() string { return m.user }

// fetchIdentity exchanges open frames with the service, and sets r.user and r.grants from the reply (CFG V5, V6).
func (r *saslRelay) fetchIdentity() error {
	if err := exchangeHeader(r.h, amqp.HeaderAMQP, "AMQP"); err != nil {
		return err
	}
	open := &amqp.Open{
		Hostname:            amqp.Some(r.service.Host),
		DesiredCapabilities: amqp.Raw(amqp.AppendValue(nil, []amqp.Symbol{"ADDRESS-AUTHZ"})),
		Properties: amqp.AppendValue(nil, amqp.Map{
			{Key: amqp.Symbol("product"), Value: "qpid-dispatch-router"}, {Key: amqp.Symbol("version"), Value: r.service.Version},
		}),
	}
	if _, err := r.h.nc.Write(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, open)); err != nil {
		return disconnectError{err}
	}
	body, err := r.h.readFrame(amqp.FrameAMQP)
	if err != nil {
		return err
	}
	p, _, err := amqp.DecodePerformative(body)
	if err != nil {
		return err
	}
	theirs, ok := p.(*amqp.Open)
	if !ok {
		return fmt.Errorf("expected an open frame, got %T", p)
	}
	properties, err := theirs.Properties.Value()
	if err != nil {
		return err
	}
	r.user, r.grants = parseIdentity(properties)
	return nil
}

// parseIdentity reads the properties of the service's open. The user is empty if they name none (SEC 5.5). Malformed permissions
// grant nothing; grants is nil only if there is no address-authz property.
func parseIdentity(properties any) (user string, grants *router.Grants) {
	m, _ := properties.(amqp.Map)
	identity, _ := m.Get("authenticated-identity")
	if id, ok := identity.(amqp.Map); ok {
		sub, _ := id.Get("sub")
		user, _ = sub.(string)
	}
	permitted, given := m.Get("address-authz")
	if !given || permitted == nil {
		return user, nil
	}
	grants = &router.Grants{}
	addresses, _ := permitted.(amqp.Map)
	for _, e := range addresses {
		address, ok := e.Key.(string)
		if !ok {
			continue
		}
		array, _ := e.Value.(amqp.Array) // SEC 5.4
		for _, may := range array.Items {
			switch may {
			case "send":
				grants.Send = append(grants.Send, address)
			case "recv":
				grants.Receive = append(grants.Receive, address)
			}
		}
	}
	return user, grants
}
