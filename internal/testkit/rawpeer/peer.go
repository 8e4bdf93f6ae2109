// Package rawpeer is an AMQP 1.0 peer that a test scripts frame by frame, so that it can also break the protocol.
//
// A [Peer] reads only when the test asks for a frame. Frames that arrive before the requested one stay in
// [Peer.Pending] until the test takes them. A missing or unexpected frame fails the test.
package rawpeer

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
)

// DefaultTimeout is the initial [Peer.Timeout].
const DefaultTimeout = 30 * time.Second

// A Frame is a frame received from the router.
type Frame struct {
	Channel uint16            // the local channel of the frame's session
	Type    uint8             // amqp.FrameAMQP or amqp.FrameSASL
	Body    amqp.Performative // nil in an empty frame
	Encoded []byte            // the encoded performative
	Payload []byte
}

func (f Frame) String() string {
	return fmt.Sprintf("%T %+v (%d bytes of payload)", f.Body, f.Body, len(f.Payload))
}

// A Peer is the test's end of a connection. It is not safe for concurrent use.
type Peer struct {
	T              testing.TB
	Conn           net.Conn
	Timeout        time.Duration // deadline of each read and write
	Buf            []byte        // bytes read but not yet decoded
	maxFrameSize   uint32        // the max-frame-size announced in the peer's open
	Pending        []Frame       // frames that arrived while the peer was waiting for another
	SASL           bool          // decode frames as SASL frames
	channels       map[uint16]uint16
	Sessions       map[uint16]*Session
	OnFrame        func(*Frame) // if not nil, called for each nonempty frame
	Heartbeats     int          // number of empty frames received
	AllowUnsettled bool         // Outcomes skips unsettled dispositions instead of failing
}

// A Session is the state of one session of a Peer.
type Session struct {
	Window       uint32 // the incoming-window announced in flows
	NextIncoming uint32 // id of the next transfer frame to be received
	NextDelivery uint32 // id of the next delivery to be sent
	NextOutgoing uint32 // id of the next transfer frame to be sent
	WindowEnd    uint32 // the first transfer id outside the router's incoming window
	NextHandle   uint32
	Links        map[uint32]*Link // by the router's handle
}

// New returns a peer on nc, which is closed when the test ends.
func New(t testing.TB, nc net.Conn) *Peer {
	t.Cleanup(func() { nc.Close() })
	return &Peer{T: t, Conn: nc, Timeout: DefaultTimeout, maxFrameSize: math.MaxUint32, channels: map[uint16]uint16{}, Sessions: map[uint16]*Session{}}
}

// Write sends bytes. It ignores errors, because the test fails anyway when the router's reply does not arrive.
func (p *Peer) Write(b ...[]byte) {
	_ = p.Conn.SetWriteDeadline(time.Now().Add(p.Timeout))
	_, _ = p.Conn.Write(bytes.Join(b, nil))
}

// Send sends frames on a channel in one write.
func (p *Peer) Send(channel uint16, performatives ...amqp.Performative) {
	var b []byte
	for _, x := range performatives {
		b = amqp.AppendFrame(b, amqp.FrameAMQP, channel, x)
	}
	p.Write(b)
}

// fill reads until Buf has at least n bytes.
func (p *Peer) fill(n int, deadline time.Time) error {
	for len(p.Buf) < n {
		_ = p.Conn.SetReadDeadline(deadline)
		b := make([]byte, 65536)
		m, err := p.Conn.Read(b)
		p.Buf = append(p.Buf, b[:m]...)
		if err != nil && len(p.Buf) < n {
			return err
		}
	}
	return nil
}

// ExpectHeader consumes a protocol header, which must equal want.
func (p *Peer) ExpectHeader(want amqp.ProtocolHeader) {
	p.T.Helper()
	if err := p.fill(len(want), time.Now().Add(p.Timeout)); err != nil {
		p.T.Fatalf("waiting for the header %q: %v, have %q", want[:], err, p.Buf)
	}
	if got := p.Buf[:len(want)]; !bytes.Equal(got, want[:]) {
		p.T.Fatalf("header %q, want %q", got, want[:])
	}
	p.Buf = p.Buf[len(want):]
}

// Read reads the next frame from the socket. It does not look at Pending.
func (p *Peer) Read(deadline time.Time) (f Frame, err error) {
	if err := p.fill(8, deadline); err != nil {
		return f, err
	}
	hdr, _, err := amqp.ParseFrameHeader(p.Buf, p.maxFrameSize)
	if err != nil {
		return f, err
	}
	if err := p.fill(int(hdr.Size), deadline); err != nil {
		return f, err
	}
	encoded := slices.Clone(p.Buf[:hdr.Size])
	p.Buf = p.Buf[hdr.Size:]
	f, err = decodeFrame(hdr, encoded, p.SASL)
	if err != nil {
		return f, err
	}
	if f.Body == nil {
		p.Heartbeats++
		return f, nil
	}
	p.track(&f)
	if p.OnFrame != nil {
		p.OnFrame(&f)
	}
	return f, nil
}

// ReadFrame reads exactly one AMQP or SASL frame from r, for a test that does not need a Peer. The frame's channel is the sender's.
func ReadFrame(r io.Reader) (Frame, error) {
	encoded := make([]byte, 8)
	if _, err := io.ReadFull(r, encoded); err != nil {
		return Frame{}, err
	}
	hdr, _, err := amqp.ParseFrameHeader(encoded, maxReadFrame)
	if err != nil {
		return Frame{}, err
	}
	encoded = append(encoded, make([]byte, hdr.Size-8)...)
	if _, err := io.ReadFull(r, encoded[8:]); err != nil {
		return Frame{}, err
	}
	return decodeFrame(hdr, encoded, hdr.Type == amqp.FrameSASL)
}

// maxReadFrame is the size of the largest frame that ReadFrame accepts.
const maxReadFrame = 1 << 20

// decodeFrame decodes a whole frame, and keeps references to it.
func decodeFrame(hdr amqp.FrameHeader, encoded []byte, sasl bool) (Frame, error) {
	f := Frame{Channel: hdr.Channel, Type: hdr.Type}
	body := encoded[4*int(hdr.DataOffset):]
	if len(body) == 0 {
		return f, nil
	}
	decode := amqp.DecodePerformative
	if sasl {
		decode = amqp.DecodeSASL
	}
	performative, n, err := decode(body)
	if err != nil {
		return f, err
	}
	f.Body, f.Encoded, f.Payload = performative, body[:n], body[n:]
	return f, nil
}

// track updates the session's state for a received frame, and translates the frame's channel to the local one.
func (p *Peer) track(f *Frame) {
	if b, ok := f.Body.(*amqp.Begin); ok && b.RemoteChannel.Set {
		p.channels[f.Channel] = b.RemoteChannel.V
		if s := p.Sessions[b.RemoteChannel.V]; s != nil {
			s.NextIncoming = b.NextOutgoingID
			s.WindowEnd = s.NextOutgoing + b.IncomingWindow
		}
	}
	if own, ok := p.channels[f.Channel]; ok {
		f.Channel = own
	}
	s := p.Sessions[f.Channel]
	if s == nil {
		return
	}
	switch b := f.Body.(type) {
	case *amqp.Flow:
		s.WindowEnd = b.NextIncomingID.V + b.IncomingWindow
	case *amqp.Transfer:
		s.NextIncoming++
		if l := s.Links[b.Handle]; l != nil {
			if !l.More {
				l.Count++
			}
			l.More = b.More && !b.Aborted
		}
	}
}

// Take returns the first frame that match accepts. Earlier frames stay pending.
func (p *Peer) Take(what string, match func(Frame) bool) Frame {
	p.T.Helper()
	for i, f := range p.Pending {
		if match(f) {
			p.Pending = slices.Delete(p.Pending, i, i+1)
			return f
		}
	}
	deadline := time.Now().Add(p.Timeout)
	for {
		f, err := p.Read(deadline)
		if err != nil {
			p.T.Fatalf("waiting for %s: %v; before it came %s", what, err, p.Pending)
		}
		if match(f) {
			return f
		}
		p.Hold(f)
	}
}

// Hold appends a frame to Pending. It drops empty frames and session flows, which may arrive at any time.
func (p *Peer) Hold(f Frame) {
	if fl, ok := f.Body.(*amqp.Flow); f.Body == nil || (ok && !fl.Handle.Set) {
		return
	}
	p.Pending = append(p.Pending, f)
}

// DiscardFlows removes all flows from Pending.
func (p *Peer) DiscardFlows() {
	p.Pending = slices.DeleteFunc(p.Pending, func(f Frame) bool {
		_, ok := f.Body.(*amqp.Flow)
		return ok
	})
}

// Peek returns the first pending frame.
func (p *Peer) Peek() (Frame, bool) {
	if len(p.Pending) == 0 {
		return Frame{}, false
	}
	return p.Pending[0], true
}

// Expect takes the next frame, which must have a performative of type T. It skips empty frames and session flows.
func Expect[T amqp.Performative](p *Peer) T {
	p.T.Helper()
	f := p.Take(fmt.Sprintf("%T", *new(T)), func(f Frame) bool {
		fl, ok := f.Body.(*amqp.Flow)
		return f.Body != nil && (!ok || fl.Handle.Set)
	})
	body, ok := f.Body.(T)
	if !ok {
		p.T.Fatalf("%s, want %T", f, body)
	}
	return body
}

// Take takes the next frame with a performative of type T. Other frames stay pending.
func Take[T amqp.Performative](p *Peer) T {
	p.T.Helper()
	return p.Take(fmt.Sprintf("%T", *new(T)), func(f Frame) bool {
		_, ok := f.Body.(T)
		return ok
	}).Body.(T)
}

// ExpectEOF waits for the router to close the socket. No frame may be pending or arrive first.
func (p *Peer) ExpectEOF() {
	p.T.Helper()
	if f, ok := p.Peek(); ok {
		p.T.Fatalf("before the end of the connection: %s", f)
	}
	if f, err := p.Read(time.Now().Add(p.Timeout)); err == nil {
		p.T.Fatalf("%s, want the end of the connection", f)
	} else if IsTimeout(err) || len(p.Buf) > 0 {
		p.T.Fatalf("want the end of the connection, got %v with %q", err, p.Buf)
	}
}

// IsTimeout reports whether err is a network timeout.
func IsTimeout(err error) bool {
	var e net.Error
	return errors.As(err, &e) && e.Timeout()
}

// ExpectClose takes a close with the given error, which must be the last frame of the connection. An empty description matches any.
func (p *Peer) ExpectClose(condition amqp.Symbol, description string) {
	p.T.Helper()
	c := Take[*amqp.Close](p)
	if c.Error == nil || c.Error.Condition != condition || (description != "" && c.Error.Description != description) {
		p.T.Fatalf("closed with %v, want %s %q", c.Error, condition, description)
	}
	p.Pending = nil
	p.ExpectEOF()
}

// Open exchanges protocol headers and open frames, and returns the router's open. The peer names
// itself as one of our own programs, which get every outcome as it is (RT F54a).
func (p *Peer) Open() *amqp.Open {
	p.T.Helper()
	product := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: "qdrouter client"}})
	return p.OpenWith(&amqp.Open{ContainerID: "raw", Properties: product})
}

// OpenWith is [Peer.Open] with the given open frame.
func (p *Peer) OpenWith(o *amqp.Open) *amqp.Open {
	p.T.Helper()
	p.maxFrameSize = max(o.MaxFrameSize.Or(math.MaxUint32), amqp.MinMaxFrameSize)
	p.Write(amqp.HeaderAMQP[:], amqp.AppendFrame(nil, amqp.FrameAMQP, 0, o))
	p.ExpectHeader(amqp.HeaderAMQP)
	return Take[*amqp.Open](p)
}

// Begin begins a session with large windows, and returns the router's begin.
func (p *Peer) Begin(channel uint16) *amqp.Begin {
	p.T.Helper()
	return p.BeginWith(channel, &amqp.Begin{IncomingWindow: 1 << 30, OutgoingWindow: 1 << 30})
}

// BeginWith is [Peer.Begin] with the given begin frame.
func (p *Peer) BeginWith(channel uint16, b *amqp.Begin) *amqp.Begin {
	p.T.Helper()
	p.Sessions[channel] = &Session{Window: b.IncomingWindow, NextOutgoing: b.NextOutgoingID, Links: map[uint32]*Link{}}
	p.Send(channel, b)
	return Take[*amqp.Begin](p)
}

// barrierChannel is the channel of Barrier's temporary sessions.
const barrierChannel = 2

// Barrier waits until the router has processed everything sent so far on this connection. All frames that the router wrote before
// then are pending afterwards.
func (p *Peer) Barrier() {
	p.T.Helper()
	p.Send(barrierChannel, &amqp.Begin{})
	p.Take("begin", func(f Frame) bool {
		b, ok := f.Body.(*amqp.Begin)
		return ok && b.RemoteChannel.V == barrierChannel
	})
	p.Send(barrierChannel, &amqp.End{})
	p.Take("end", func(f Frame) bool {
		_, ok := f.Body.(*amqp.End)
		return ok && f.Channel == barrierChannel
	})
}

// Close exchanges close frames and closes the socket.
func (p *Peer) Close() {
	p.T.Helper()
	p.Send(0, &amqp.Close{})
	Take[*amqp.Close](p)
	p.Conn.Close()
}
