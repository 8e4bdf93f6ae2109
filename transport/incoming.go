package transport

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
	"qdrouter/internal/socket"
	"qdrouter/router"
	"qdrouter/security"
	"qdrouter/security/certs"
)

// Incoming serves the connections of one listener and holds the settings that they share.
type Incoming struct {
	Router  *router.Router
	Options router.ConnOptions // ID, Host and the security fields are set for each connection
	// Offer returns the SASL mechanisms that a client may choose from.
	Offer func(*security.Peer) sasl.Offer
	// Service, if not nil, authenticates clients in place of Offer.
	Service *Service
	// User maps a client certificate to the user name for SASL EXTERNAL, as security.Profile.User does. It is nil without TLS.
	User func(*x509.Certificate) (user string, unknown rune)
	// TLS returns the configuration for the next TLS connection. It is nil without TLS.
	TLS func() (*tls.Config, error)
	// RequireTLS refuses a peer whose first bytes do not start TLS. RequireEncryption refuses any unencrypted connection.
	RequireTLS, RequireEncryption bool
	// RequireAuth refuses peers that skip SASL (CFG R4). Offer must then not include ANONYMOUS.
	RequireAuth bool
	// Limit bounds the time from accept to the peer's open (CFG L11, L13).
	Limit time.Duration
	Log   router.Logger
	// Instead, if not nil, serves each connection in place of the router, starting with the peer's AMQP header. It must call
	// peer.Opened when it admits the peer.
	Instead func(nc net.Conn, peer *router.ConnOptions) error

	logLimiter failureLogLimiter
}

// Serve runs an accepted connection until it ends, and calls opened when the peer's open arrives. It records a failure with the
// router, logs it and returns it. The result is nil after an orderly close, and when a client simply disconnects.
func (in *Incoming) Serve(nc net.Conn, opened func()) *router.Failure {
	growStack(0)
	o := in.Options
	o.ID = in.Router.NextConnectionID()
	o.Host = peerAddress(nc)
	accepted := func() {
		in.logf("SERVER", router.Info, "[C%d] Accepted connection to %s from %s", o.ID, o.Listener, o.Host)
	}
	// Connections that never open are logged once a minute, except at debug level.
	debug := in.Log.Enabled("SERVER", router.Debug)
	if debug {
		accepted()
	}
	var late atomic.Bool
	var isOpen atomic.Bool
	limit := time.AfterFunc(in.Limit, func() {
		afterUnread(nc, func() {
			if !isOpen.Load() {
				late.Store(true)
				nc.Close()
			}
		})
	})
	given := o.Opened
	var container string
	o.Opened = func(open *amqp.Open, text func() string) {
		isOpen.Store(true)
		limit.Stop()
		if !debug {
			accepted()
		}
		container = open.ContainerID
		if opened != nil {
			opened()
		}
		if given != nil {
			given(open, text)
		}
	}
	err := in.serve(nc, &o)
	limit.Stop()
	nc.Close()
	if late.Load() {
		err = errHandshakeTimeout
	}
	if err != nil {
		more, shouldLog := "", true
		if !isOpen.Load() {
			more, shouldLog = in.logLimiter.allow(err, time.Now())
		}
		switch {
		case !shouldLog && !debug:
		case err == errHandshakeTimeout:
			in.logf("ERROR", router.Error, "Run Time: Timeout waiting for initial handshake%s", more)
		default:
			in.logf("SERVER", router.Info, "[C%d] Connection from %s (to %s) failed: %s%s", o.ID, o.Host, o.Listener, failureText(err), more)
		}
	}
	f := router.Failure{
		What: router.ConnectionFailed, Where: o.Listener, ConnectionID: o.ID, Host: o.Host, User: o.User,
	}
	if err == nil || Stopped(err) {
		return nil
	}
	f.Reason = FailureReason(err)
	var disallowed *router.Disallowed
	switch {
	case errors.As(err, &disallowed):
		f.Container = disallowed.Container
		if !isOpen.Load() {
			f.What = router.ConnectionRefused
		}
	case isDisconnect(err) && isOpen.Load() && o.Role == router.RoleInterRouter:
		f.Container = container
	case isDisconnect(err):
		return nil // many clients disconnect without a close frame, as do all port probes
	case isOpen.Load():
		f.Container = container
	default:
		f.What = router.ConnectionRefused
		if f.User == sasl.AnonymousUser {
			f.User = ""
		}
	}
	in.Router.NoteFailure(f)
	return &f
}

// Refuse records and logs a connection that failed before Serve could be called, for example in its HTTP request. The caller closes
// the connection.
func (in *Incoming) Refuse(nc net.Conn, err error) *router.Failure {
	f := router.Failure{What: router.ConnectionRefused, Reason: FailureReason(err), Where: in.Options.Listener, Host: peerAddress(nc)}
	if more, shouldLog := in.logLimiter.allow(err, time.Now()); shouldLog {
		in.logf("SERVER", router.Info, "Connection from %s (to %s) failed: %s%s", f.Host, f.Where, failureText(err), more)
	}
	in.Router.NoteFailure(f)
	return &f
}

// peerAddress formats the peer's address for logs and management, IPv6 without brackets (CFG L18).
func peerAddress(nc net.Conn) string {
	if tcp, ok := nc.RemoteAddr().(*net.TCPAddr); ok {
		return tcp.IP.String() + ":" + strconv.Itoa(tcp.Port)
	}
	return nc.RemoteAddr().String()
}

// unreadGrace extends the handshake timeout for data that has arrived but has not been read yet.
const unreadGrace = time.Second

// afterUnread calls f at once, or after unreadGrace if nc has unread data. The process may have been suspended, in which case the
// peer was not late and the reader is about to catch up.
func afterUnread(nc net.Conn, f func()) {
	if socket.Unread(nc) {
		time.AfterFunc(unreadGrace, f)
		return
	}
	f()
}

var errHandshakeTimeout = errors.New("timeout waiting for initial handshake")

// Stopped reports whether err means that the peer, a router or broker, closed the connection because it is shutting down.
func Stopped(err error) bool {
	var e *amqp.Error
	return errors.As(err, &e) && e.Condition == amqp.ErrCondConnectionForced && e.Description == router.ShuttingDown
}

// FailureReason formats the error that ended a connection for management, as "condition: description".
func FailureReason(err error) string {
	var e *amqp.Error
	if errors.As(err, new(*router.Disallowed)) {
		return err.Error() // has details that the peer was not sent
	}
	if errors.As(err, &e) {
		return string(e.Condition) + ": " + e.Description
	}
	return err.Error()
}

func (in *Incoming) logf(module string, level router.Level, format string, args ...any) {
	if in.Log.Enabled(module, level) {
		in.Log.Log(module, level, fmt.Sprintf(format, args...))
	}
}

// failureText formats the error that ended a connection for the log, as "condition description".
func failureText(err error) string {
	var e *amqp.Error
	if errors.As(err, &e) {
		return string(e.Condition) + " " + e.Description
	}
	return err.Error()
}

// errAborted is sent to a peer that closes its socket without a close frame (CFG R32).
var errAborted = &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "connection aborted"}

// A disconnectError means that the socket ended before the AMQP connection was closed.
type disconnectError struct{ cause error }

func (e disconnectError) Error() string {
	if errors.Is(e.cause, io.EOF) || errors.Is(e.cause, io.ErrUnexpectedEOF) {
		return "the peer disconnected without a close frame"
	}
	why := e.cause.Error()
	if no, ok := errors.AsType[syscall.Errno](e.cause); ok {
		why = no.Error()
	}
	return "the peer disconnected: " + why
}

func isDisconnect(err error) bool {
	_, lost := err.(disconnectError)
	return lost
}

// PolicyError returns the error for a refusal that is logged but not sent to the peer (CFG R4 to R6).
func PolicyError(text string) error {
	return &amqp.Error{Condition: "amqp:connection:policy-error", Description: text}
}

// serve exchanges headers, TLS and SASL and then runs the AMQP connection.
func (in *Incoming) serve(nc net.Conn, o *router.ConnOptions) error {
	h := &handshake{nc: nc, maxFrame: maxSASLFrame}
	header, err := h.readHeader()
	if err != nil {
		return err
	}
	o.User = sasl.AnonymousUser // CFG L17
	certified := ""             // the user name for SASL EXTERNAL
	outer := underlyingTLS(nc)
	switch {
	case outer != nil: // the TLS under a WebSocket counts as the connection's own (WEB 1.9)
		certified = in.identifyTLSPeer(outer, o)
	case in.TLS == nil:
	case isTLS(header):
		tc, err := in.acceptTLS(h, header)
		if err != nil {
			return err
		}
		certified = in.identifyTLSPeer(tc, o)
		nc, h = tc, &handshake{nc: tc, maxFrame: h.maxFrame}
		if header, err = h.readHeader(); err != nil {
			return err
		}
	case in.RequireTLS:
		return &amqp.Error{Condition: amqp.ErrCondFramingError,
			Description: fmt.Sprintf("SSL Failure: the client does not begin with TLS: '%s'", escapeBytes(header[:]))}
	}
	if in.RequireEncryption && !o.Encrypted { // before a password crosses the wire (CFG R5)
		return PolicyError("Client connection unencrypted - forbidden")
	}
	if header == amqp.HeaderSASL {
		if err := in.authenticate(h, o, certified); err != nil {
			return err
		}
		if header, err = h.readHeader(); err != nil {
			return err
		}
		if header == amqp.HeaderSASL { // CFG M20
			return refuseProtocol(nc, fmt.Sprintf("AMQP SASL protocol header not allowed (maybe detected twice): '%s'", escapeBytes(header[:])))
		}
	} else if header == amqp.HeaderAMQP && in.RequireAuth {
		return PolicyError("Client skipped authentication - forbidden")
	}
	switch {
	case header == amqp.HeaderAMQP:
	case isTLS(header) && o.Encrypted:
		return PolicyError("TLS within TLS")
	case isTLS(header): // CFG R6
		return PolicyError("TLS is not configured on this listener")
	case strings.HasPrefix(string(header[:]), "AMQP\x00\x01"): // CFG R3; 0-9-1 has no 1 there (R2)
		return refuseProtocol(nc, fmt.Sprintf("Incompatible AMQP connection detected: '%s'", escapeBytes(header[:])))
	default: // CFG R2
		return refuseProtocol(nc, fmt.Sprintf("Unknown protocol detected: '%s'", escapeBytes(h.firstBytes())))
	}
	if in.Instead != nil {
		return in.Instead(&replayConn{nc, append(header[:], h.rest()...)}, o)
	}
	if _, err := nc.Write(amqp.HeaderAMQP[:]); err != nil {
		return disconnectError{err}
	}
	if o.Role.OfRouters() {
		socket.LimitUnsent(nc)
	}
	s := socket.New(nc)
	return runConn(nc, s, in.Router.NewConn(*o, s), h.rest())
}

// A replayConn returns bytes that the handshake has already read before it reads from the connection.
type replayConn struct {
	net.Conn
	seen []byte
}

func (b *replayConn) Read(p []byte) (int, error) {
	if len(b.seen) == 0 {
		return b.Conn.Read(p)
	}
	n := copy(p, b.seen)
	b.seen = b.seen[n:]
	return n, nil
}

// isTLS reports whether header starts a TLS handshake record or is AMQP's TLS protocol header.
func isTLS(header amqp.ProtocolHeader) bool {
	return (header[0] == 0x16 && header[1] == 3) || header == amqp.HeaderTLS
}

// acceptTLS starts TLS with a client that has sent header and possibly more. AMQP's TLS header is echoed, unless the client has
// continued without waiting for the reply (CFG S3).
func (in *Incoming) acceptTLS(h *handshake, header amqp.ProtocolHeader) (*tls.Conn, error) {
	seen := h.rest()
	if header != amqp.HeaderTLS {
		seen = append(header[:], seen...)
	} else if len(seen) == 0 {
		if _, err := h.nc.Write(header[:]); err != nil {
			return nil, disconnectError{err}
		}
	}
	return in.Secure(h.nc, seen)
}

// Secure performs the server's TLS handshake on nc, from which seen has already been read.
func (in *Incoming) Secure(nc net.Conn, seen []byte) (*tls.Conn, error) {
	config, err := in.TLS()
	if err != nil {
		return nil, err
	}
	tc, err := startTLS(nc, seen, tls.Server, config)
	if err != nil {
		Dismiss(nc)
		return nil, err
	}
	return tc, nil
}

// underlyingTLS returns the TLS connection that nc wraps, or nil.
func underlyingTLS(nc net.Conn) *tls.Conn {
	for {
		over, ok := nc.(interface{ NetConn() net.Conn })
		if !ok {
			return nil
		}
		nc = over.NetConn()
		if tc, ok := nc.(*tls.Conn); ok {
			return tc
		}
	}
}

// identifyTLSPeer sets the security fields of o and, if the client has a certificate, its user before SASL. It returns the user
// name for SASL EXTERNAL (SEC 3.1).
func (in *Incoming) identifyTLSPeer(tc *tls.Conn, o *router.ConnOptions) (certified string) {
	o.Security = securityOf(tc)
	chain := tc.ConnectionState().PeerCertificates
	if len(chain) == 0 {
		return ""
	}
	o.User = certs.DistinguishedName(chain[0].RawSubject)
	certified, unknown := in.User(chain[0])
	if unknown != 0 { // CFG S15
		in.logf("SERVER", router.Critical, "[C%d] Unrecognized component '%c' in uidFormat ", o.ID, unknown)
	}
	return certified
}

// refuseProtocol sends a header, an open and a close with the reason to a peer that does not speak AMQP 1.0, and closes the
// connection (CFG 11.1).
func refuseProtocol(nc net.Conn, text string) error {
	e := &amqp.Error{Condition: amqp.ErrCondFramingError, Description: text}
	b := append([]byte(nil), amqp.HeaderAMQP[:]...)
	b = amqp.AppendFrame(b, amqp.FrameAMQP, 0, &amqp.Open{})
	b = amqp.AppendFrame(b, amqp.FrameAMQP, 0, &amqp.Close{Error: e})
	nc.SetWriteDeadline(time.Now().Add(socket.LingerTimeout))
	nc.Write(b)
	Dismiss(nc)
	return e
}

// authenticate runs the server's side of SASL (CFG 5.1).
func (in *Incoming) authenticate(h *handshake, o *router.ConnOptions, certified string) error {
	peer := &security.Peer{Pause: h.pause}
	defer peer.Leave()
	if tcp, ok := h.nc.RemoteAddr().(*net.TCPAddr); ok {
		peer.Host = tcp.AddrPort().Addr()
	}
	var offer sasl.Offer
	var service *saslRelay
	if in.Service == nil {
		offer = in.Offer(peer).To(certified)
	} else {
		var err error
		if service, err = in.Service.connect(); err != nil { // CFG V8
			none := sasl.NewServer(nil).Start(amqp.HeaderSASL[:])
			h.nc.Write(amqp.AppendFrame(none, amqp.FrameSASL, 0, &amqp.SASLOutcome{Code: amqp.SASLCodeAuth}))
			return &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: err.Error()}
		}
		defer service.close()
		offer, h.maxFrame = service.offer(in.RequireAuth), maxRelayedFrame
	}
	server := sasl.NewServer(offer)
	if _, err := h.nc.Write(server.Start(amqp.HeaderSASL[:])); err != nil {
		return disconnectError{err}
	}
	for {
		body, err := h.readSASLFrame()
		if isDisconnect(err) && server.Mechanism() == "" && len(h.rest()) == 0 {
			return &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "the client left without choosing " + describeOffer(offer)}
		}
		if err != nil {
			return err
		}
		out, done, err := server.Frame(body, nil)
		if len(out) > 0 {
			if _, werr := h.nc.Write(out); werr != nil && err == nil {
				return disconnectError{werr}
			}
		}
		if err != nil {
			o.User = server.Claimed()
			return err
		}
		if done {
			o.SASL, o.User, o.Authenticated = server.Mechanism(), server.User(), true
			if service != nil {
				o.Grants = service.grants
				in.logf("AUTHSERVICE", router.Info, "authenticated as %s", o.User)
			}
			return nil
		}
	}
}

// describeOffer completes the error text for a client that left without choosing a mechanism.
func describeOffer(offer sasl.Offer) string {
	if len(offer) == 0 {
		return "a mechanism: none is offered here"
	}
	names := make([]string, len(offer))
	for i, c := range offer {
		names[i] = c.Name
	}
	return "one of the mechanisms offered: " + strings.Join(names, " ")
}

// maxSASLFrame is the maximum size of a SASL frame in bytes. The standard guarantees a peer only 512 (AMQP 1.0 part 5 §5.3.1).
const maxSASLFrame = 4 << 10

// A handshake reads the protocol headers and SASL frames that precede the AMQP frames. It uses a small buffer.
type handshake struct {
	nc       net.Conn
	maxFrame uint32 // maximum frame size in bytes
	buf      []byte
	start    int // offset of the first unconsumed byte in buf
}

// peek reads until n bytes are buffered, and returns them without consuming them.
func (h *handshake) peek(n int) ([]byte, error) {
	for len(h.buf)-h.start < n {
		if err := h.fill(); err != nil && len(h.buf)-h.start < n {
			return nil, disconnectError{err}
		}
	}
	return h.buf[h.start : h.start+n], nil
}

// fill reads from the connection once.
func (h *handshake) fill() error {
	if h.start > 0 {
		h.buf = h.buf[:copy(h.buf, h.buf[h.start:])]
		h.start = 0
	}
	if cap(h.buf)-len(h.buf) < 512 {
		h.buf = append(make([]byte, 0, max(2*cap(h.buf), 512)+512), h.buf...)
	}
	m, err := h.nc.Read(h.buf[len(h.buf):cap(h.buf)])
	h.buf = h.buf[:len(h.buf)+m]
	return err
}

// pause waits for d, and fails if the peer disconnects first. Some clients send their next header without waiting for the SASL
// outcome, so input is buffered, up to the size of one frame.
func (h *handshake) pause(d time.Duration) error {
	h.nc.SetReadDeadline(time.Now().Add(d))
	defer h.nc.SetReadDeadline(time.Time{})
	for uint32(len(h.buf)-h.start) <= h.maxFrame {
		if err := h.fill(); errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		} else if err != nil {
			return disconnectError{err}
		}
	}
	return &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "data received before the SASL outcome exceeds the frame size limit"}
}

func (h *handshake) readHeader() (p amqp.ProtocolHeader, err error) {
	b, err := h.peek(len(p))
	if err != nil {
		return p, err
	}
	copy(p[:], b)
	h.start += len(p)
	return p, nil
}

// firstBytes returns up to 64 bytes from the start of the buffer, for error texts.
func (h *handshake) firstBytes() []byte { return h.buf[:min(len(h.buf), 64)] }

// rest returns the bytes that were read but not consumed.
func (h *handshake) rest() []byte { return h.buf[h.start:] }

// readSASLFrame returns the body of the next frame, which must be a SASL frame (CFG M18).
func (h *handshake) readSASLFrame() ([]byte, error) { return h.readFrame(amqp.FrameSASL) }

// readFrame returns the body of the next frame, which must be of the given kind.
func (h *handshake) readFrame(kind uint8) ([]byte, error) {
	b, err := h.peek(4)
	if err != nil {
		return nil, err
	}
	if string(b) == "AMQP" { // CFG R7
		return nil, &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "AMQP header before the end of SASL"}
	}
	if _, _, err := amqp.ParseFrameHeader(b, h.maxFrame); err != nil { // check the size before buffering that much
		return nil, err
	}
	size := binary.BigEndian.Uint32(b)
	if b, err = h.peek(int(size)); err != nil {
		return nil, err
	}
	hdr, ok, err := amqp.ParseFrameHeader(b, h.maxFrame)
	if err != nil {
		return nil, err
	}
	if ok && kind != amqp.FrameSASL && hdr.Type != kind {
		return nil, &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "a SASL frame after the end of SASL"}
	}
	if !ok || hdr.Type != kind {
		return nil, &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "frame within the SASL exchange is not a SASL frame"}
	}
	h.start += int(size)
	return bytes.Clone(b[4*int(hdr.DataOffset):]), nil // a copy, because pause may refill the buffer while the body is in use
}

// escapeBytes formats bytes for logs and error texts, with \x escapes for the unprintable ones.
func escapeBytes(b []byte) string {
	var s strings.Builder
	for _, x := range b {
		if x < 0x20 || x > 0x7e {
			fmt.Fprintf(&s, `\x%02x`, x)
		} else {
			s.WriteByte(x)
		}
	}
	return s.String()
}
