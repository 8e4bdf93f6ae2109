package amqp

import (
	"fmt"
	"math"
	"sync/atomic"
)

// ConnConfig holds the settings that one end announces in its open frame, and the limits that it enforces.
type ConnConfig struct {
	ContainerID         string
	Hostname            string // "" = not sent
	MaxFrameSize        uint32 // octets we accept in one frame
	ChannelMax          uint16
	IdleTimeout         uint32 // milliseconds announced, 0 = none
	OfferedCapabilities Raw
	DesiredCapabilities Raw
	Properties          Raw
	// SessionFrames is the incoming window of each session in frames. With 0, begin announces no limit and Session.WindowTarget
	// applies instead. It is sent with the first flow, which always precedes the first link credit.
	SessionFrames uint32
	// FirstTransferID is the transfer id that each session begins with, FirstDeliveryCount the
	// initial delivery count of each link on which this end sends. Both wrap (part 2 §2.8.8),
	// so that any value will do; some peers start just below 2^32.
	FirstTransferID    uint32
	FirstDeliveryCount uint32
	// HandleMax is the highest link handle that this end accepts in a session; 0 = no limit.
	HandleMax uint32
	// AllowNoTag accepts unsettled deliveries without a tag. Some versions of Proton omit an empty one, also when they forward it.
	AllowNoTag bool
}

// Handler receives the peer's frames. Lock and Unlock guard all connection state that other goroutines may touch: Out, the sending
// halves of sessions and links, and credit. The reader calls the other methods as follows:
//
//   - Transfer runs without the lock, because only the reader uses the receiving halves.
//   - Flush runs without the lock, before any frame that must not overtake the transfers seen so far.
//   - Follow runs without the lock before dispositions and flows, so that the owner can keep arrival order.
//   - All other methods run with the lock held.
//
// Arguments alias the input and are valid until the method returns; an attach is valid until Input returns. If a method returns an
// *Error, the connection closes with it.
type Handler interface {
	Lock()
	Unlock()
	Flush()
	Follow(s *Session)
	RemoteOpen(o *Open) *Error
	RemoteBegin(s *Session, b *Begin) *Error
	RemoteAttach(l *Link, a *Attach) *Error
	// LinkFlow reports new credit (we send) or credit that the peer used up by draining (we
	// receive); drained counts the latter.
	LinkFlow(l *Link, f *Flow, drained uint32)
	// SessionFlow reports a new outgoing window, or that the engine has scheduled a flow on its own.
	SessionFlow(s *Session)
	Transfer(l *Link, t *Transfer, payload []byte) *Error
	Disposition(s *Session, d *Disposition)
	// LinkFailed reports a link that was detached by [Link.Fail], as when the peer sends without credit.
	LinkFailed(l *Link, err *Error)
	RemoteDetach(l *Link, d *Detach)
	RemoteEnd(s *Session, e *End)
	RemoteClose(cl *Close)
}

// Tracer is called for every frame sent or received; p is nil for an empty frame.
type Tracer func(out bool, channel uint16, p Performative, payload []byte)

// Conn is one end of an AMQP 1.0 connection from the open frame on, as acceptor or initiator (AMQP 1.0 part 2). It has no socket,
// clock, goroutine or lock. Its owner feeds octets to Input from one goroutine, calls all other methods with Handler's lock held,
// and writes the frames that accumulate in Out.
type Conn struct {
	Out    []byte // encoded frames, in order; the owner takes them after Prepare
	Urgent []byte // frames that may be written ahead of Out; see urgent.go
	Remote *Open  // the peer's open, nil until it arrives
	Trace  Tracer
	Beyond bool // the connection failed because the peer used a channel above our channel-max
	Kept   int  // estimated memory of sessions and links, in octets, until the peer ends or detaches them

	// CeilingProperties, a map or nil, are sent in a flow whose credit is reduced by [Link.SetCeiling], beside the link's FlowProperties.
	CeilingProperties Raw
	// HoldsCredit, if not nil, reports whether a receiving link that we attach first gets a ceiling that allows no credit.
	HoldsCredit func() bool
	// NoteLimit, if not nil, gets the delivery-count up to which each flow lets the peer send, and whether a floor or a ceiling has decided it.
	NoteLimit func(l *Link, limit Serial, bounded bool)
	// NoteIdle, if not nil, is called like Handler.Transfer with nil for a heartbeat, and before a close is handled.
	NoteIdle func(*Close) *Error
	// CountsAsSettled, if not nil, reports whether a frame belongs to an unsettled delivery that [Conn.Dismiss] must treat as presettled.
	// It is called like Handler.Transfer.
	CountsAsSettled func(*Link, *Transfer) bool
	// NoteSettledDiscard, if not nil, is called like Handler.Transfer for a presettled delivery that is dropped, because it has crossed
	// our detach of its link.
	NoteSettledDiscard func(*Link)

	cfg                ConnConfig
	unprepared         int // see Pending
	h                  Handler
	state              atomic.Uint32 // bit set of openSent to takesNonDurable; set under the lock
	remoteMaxFrameSize uint32        // octets the peer accepts in one frame
	maxChan            uint16        // highest channel we may use
	remoteMaxChan      uint16        // the peer's channel-max
	maxHandle          uint32        // handle-max assumed for a session until the peer's begin arrives
	freeChan           uint32        // all local channels below this are in use
	byRemote           idTable[*Session]
	byLocal            idTable[*Session]
	dirty              []*Session // sessions with dispositions or flows to encode

	progress   outProgress
	overtaking bool // Out and Urgent are swapped; see Overtake

	// Owned by the reader, so that decoding allocates nothing.
	transfer    Transfer
	disposition Disposition
	flow        Flow
}

// Bits of Conn.state.
const (
	openSent uint32 = 1 << iota
	openReceived
	closeSent
	closeReceived
	takesCrossing   // see Dismiss
	takesNonDurable // see Seal
)

// UnlimitedWindow is the largest session window within which serial numbers can be compared.
const UnlimitedWindow = 2147483647

// Defaults of the open's fields (AMQP 1.0 part 2 §2.7.1).
const (
	minMaxFrameSize   = 512
	defaultFlowWindow = 2048
	usualHandleMax    = 255 // typical of brokers that have a limit
)

// NewConn returns an end that has sent and received nothing.
func NewConn(cfg ConnConfig, h Handler) *Conn {
	c := &Conn{h: h, remoteMaxFrameSize: minMaxFrameSize, maxHandle: usualHandleMax}
	c.SetConfig(cfg)
	return c
}

// Intercept makes h the handler, and returns the previous one, whose lock h must use. Only the reader may call it.
func (c *Conn) Intercept(h Handler) (previous Handler) {
	previous, c.h = c.h, h
	return previous
}

// Config returns the configuration of this end.
func (c *Conn) Config() ConnConfig { return c.cfg }

// SetConfig replaces the configuration. It must be called before Open.
func (c *Conn) SetConfig(cfg ConnConfig) {
	cfg.MaxFrameSize = max(cfg.MaxFrameSize, minMaxFrameSize)
	cfg.SessionFrames = min(cfg.SessionFrames, UnlimitedWindow) // serial numbers cannot be compared beyond this
	c.cfg = cfg
	c.maxChan = cfg.ChannelMax
	if c.OpenReceived() {
		c.maxChan = min(c.maxChan, c.remoteMaxChan)
	}
}

// OpenSent reports whether our open has been sent. It may be called without the lock, as may OpenReceived, CloseSent and
// CloseReceived.
func (c *Conn) OpenSent() bool { return c.state.Load()&openSent != 0 }

// OpenReceived reports whether the peer's open has arrived.
func (c *Conn) OpenReceived() bool { return c.state.Load()&openReceived != 0 }

// CloseSent reports whether our close has been sent.
func (c *Conn) CloseSent() bool { return c.state.Load()&closeSent != 0 }

// CloseReceived reports whether the peer's close has arrived.
func (c *Conn) CloseReceived() bool { return c.state.Load()&closeReceived != 0 }

// Open sends our open.
func (c *Conn) Open() {
	o := &Open{
		ContainerID:         c.cfg.ContainerID,
		MaxFrameSize:        Some(c.cfg.MaxFrameSize),
		ChannelMax:          Some(c.cfg.ChannelMax),
		OfferedCapabilities: c.cfg.OfferedCapabilities,
		DesiredCapabilities: c.cfg.DesiredCapabilities,
		Properties:          c.cfg.Properties,
	}
	if c.cfg.Hostname != "" {
		o.Hostname = Some(c.cfg.Hostname)
	}
	if c.cfg.IdleTimeout != 0 {
		o.IdleTimeout = Some(c.cfg.IdleTimeout)
	}
	c.state.Or(openSent)
	c.send(0, o)
}

// Close sends our close; before an open it is preceded by a minimal one, so that a peer can
// read the reason (CFG 11.1 "error close"). A second call sends nothing. All transfers are discarded from then on, also after Dismiss.
func (c *Conn) Close(err *Error) {
	c.sendClose(err)
	c.state.And(^takesCrossing)
}

func (c *Conn) sendClose(err *Error) {
	if c.CloseSent() {
		return
	}
	c.Prepare()
	if !c.OpenSent() {
		c.state.Or(openSent)
		c.send(0, &Open{})
	}
	c.send(0, &Close{Error: err})
	c.state.Or(closeSent)
}

// Heartbeat appends an empty frame.
func (c *Conn) Heartbeat() {
	if c.CloseSent() {
		return
	}
	c.Out = append(c.Out, 0, 0, 0, 8, 2, 0, 0, 0)
	if c.Trace != nil {
		c.Trace(true, 0, nil, nil)
	}
}

// send appends a frame, shortened to the peer's max-frame-size if necessary. It does nothing after our close.
func (c *Conn) send(channel uint16, p Performative) {
	if c.CloseSent() {
		return
	}
	if s := c.byLocal.get(uint32(channel)); s != nil && !c.overtaking {
		s.markOrdered()
	}
	start := len(c.Out)
	c.Out = AppendFrame(c.Out, 0, channel, p)
	if len(c.Out)-start > c.frameLimit() {
		p = fitFrame(p, c.frameLimit())
		c.Out = AppendFrame(c.Out[:start], 0, channel, p)
	}
	if c.Trace != nil {
		c.Trace(true, channel, p, nil)
	}
}

// frameLimit returns the size of the largest frame that we may send, in octets.
func (c *Conn) frameLimit() int { return int(min(c.remoteMaxFrameSize, 1<<30)) }

// Input processes all complete frames in b and returns the number of octets consumed. An error is an *Error for the peer: the owner
// calls Close with it and abandons the connection.
func (c *Conn) Input(b []byte) (n int, err error) {
	for {
		hdr, ok, err := ParseFrameHeader(b[n:], c.cfg.MaxFrameSize)
		if err != nil {
			return n, err
		}
		if !ok || len(b)-n < int(hdr.Size) {
			return n, nil
		}
		frame := b[n : n+int(hdr.Size)]
		n += int(hdr.Size)
		if err := c.handleFrame(hdr, frame[4*int(hdr.DataOffset):]); err != nil {
			return n, err
		}
	}
}

func errorf(cond Symbol, format string, args ...any) *Error {
	return &Error{Condition: cond, Description: fmt.Sprintf(format, args...)}
}

func (c *Conn) noteIdle(cl *Close) error {
	if c.NoteIdle == nil || c.CloseSent() {
		return nil
	}
	return asError(c.NoteIdle(cl))
}

// handleFrame decodes and dispatches one frame.
func (c *Conn) handleFrame(hdr FrameHeader, body []byte) error {
	if hdr.Type != 0 { // CFG R11
		return errorf(ErrCondFramingError, "unexpected frame type %d", hdr.Type)
	}
	if c.CloseReceived() { // CFG R35
		if len(body) > 3 && body[0] == 0 && body[1] == 0x53 && body[2] == CodeFlow { // Proton grants credit until its close has been written
			return nil
		}
		return errorf(ErrCondFramingError, "data after close")
	}
	if len(body) == 0 {
		if c.Trace != nil {
			c.Trace(false, hdr.Channel, nil, nil)
		}
		return c.noteIdle(nil)
	}
	if c.state.Load()&(openReceived|closeSent|takesCrossing) == openReceived && c.Trace == nil && len(body) > 3 && body[0] == 0 && body[1] == 0x53 {
		switch body[2] {
		case CodeTransfer:
			n, err := c.transfer.Decode(body)
			if err != nil {
				return err
			}
			return asError(c.handleTransfer(hdr.Channel, &c.transfer, body[n:]))
		case CodeDisposition:
			if _, err := c.disposition.Decode(body); err != nil {
				return err
			}
			return asError(c.handleDisposition(hdr.Channel, &c.disposition))
		case CodeFlow:
			if _, err := c.flow.Decode(body); err != nil {
				return err
			}
			return asError(c.handleFlow(hdr.Channel, &c.flow))
		case CodeAttach:
			a := newStoredAttach()
			if _, err := a.Decode(body); err != nil {
				return err
			}
			return asError(c.handleAttach(hdr.Channel, a))
		}
	}
	p, n, err := DecodePerformative(body)
	if err != nil {
		return err
	}
	if c.Trace != nil {
		c.traceReceived(hdr.Channel, p, body[n:])
	}
	if !c.OpenReceived() {
		if o, ok := p.(*Open); ok {
			if hdr.Channel != 0 { // part 2 §2.4.1
				return errorf(ErrCondFramingError, "open on channel %d instead of 0", hdr.Channel)
			}
			return asError(c.handleOpen(o))
		}
		return errorf(ErrCondIllegalState, "%s before open", performativeName(p)) // CFG R13, R14
	}
	if c.state.Load()&(closeSent|takesCrossing) != 0 { // discarding: only the peer's close still matters (part 2 §2.4.6)
		if cl, ok := p.(*Close); ok {
			return c.handleClose(cl)
		}
		if c.state.Load()&takesCrossing != 0 {
			c.handleCrossing(hdr.Channel, p, body[n:])
		}
		return nil
	}
	switch p := p.(type) {
	case *Open: // CFG R15
		return errorf(ErrCondIllegalState, "second open")
	case *Begin:
		return asError(c.handleBegin(hdr.Channel, p))
	case *Attach:
		return asError(c.handleAttach(hdr.Channel, p))
	case *Flow:
		return asError(c.handleFlow(hdr.Channel, p))
	case *Transfer:
		return asError(c.handleTransfer(hdr.Channel, p, body[n:]))
	case *Disposition:
		return asError(c.handleDisposition(hdr.Channel, p))
	case *Detach:
		return asError(c.handleDetach(hdr.Channel, p))
	case *End:
		return asError(c.handleEnd(hdr.Channel, p))
	case *Close:
		if err := c.noteIdle(p); err != nil {
			return err
		}
		return c.handleClose(p)
	}
	return errorf(ErrCondNotImplemented, "unexpected performative %T", p)
}

func (c *Conn) traceReceived(channel uint16, p Performative, payload []byte) {
	if t, ok := p.(*Transfer); ok {
		var l *Link
		if s := c.byRemote.get(uint32(channel)); s != nil {
			l = s.byRemote.get(t.Handle)
		}
		payload = l.traceable(payload)
	}
	c.Trace(false, channel, p, payload)
}

// asError keeps a nil *Error from becoming a non-nil error.
func asError(e *Error) error {
	if e == nil {
		return nil
	}
	return e
}

func performativeName(p Performative) string {
	switch p.(type) {
	case *Open:
		return "open"
	case *Begin:
		return "begin"
	case *Attach:
		return "attach"
	case *Flow:
		return "flow"
	case *Transfer:
		return "transfer"
	case *Disposition:
		return "disposition"
	case *Detach:
		return "detach"
	case *End:
		return "end"
	case *Close:
		return "close"
	}
	return "frame"
}

func (c *Conn) handleOpen(o *Open) *Error {
	c.h.Lock()
	defer c.h.Unlock()
	c.state.Or(openReceived)
	c.Remote = o
	c.remoteMaxFrameSize = max(o.MaxFrameSize.Or(4294967295), minMaxFrameSize) // CFG R27
	c.remoteMaxChan = o.ChannelMax.Or(65535)
	c.maxChan = min(c.cfg.ChannelMax, c.remoteMaxChan)
	if c.CloseSent() {
		return nil
	}
	return c.h.RemoteOpen(o)
}

func (c *Conn) handleClose(cl *Close) error {
	c.h.Flush()
	c.h.Lock()
	defer c.h.Unlock()
	c.state.Or(closeReceived)
	c.h.RemoteClose(cl)
	c.Close(nil)
	return nil
}

// sessionForChannel returns the session of an incoming frame. skip means that we have ended the session, so the frame must be
// ignored.
func (c *Conn) sessionForChannel(channel uint16) (s *Session, skip bool, err *Error) {
	if channel > c.cfg.ChannelMax { // CFG R17
		c.Beyond = true
		return nil, false, errorf(ErrCondFramingError, "remote channel %d is above negotiated channel_max %d.", channel, c.cfg.ChannelMax)
	}
	s = c.byRemote.get(uint32(channel))
	if s == nil { // CFG R16
		return nil, false, errorf(ErrCondNotAllowed, "no such channel: %d", channel)
	}
	return s, s.endSent.Load(), nil
}

func (c *Conn) handleBegin(channel uint16, b *Begin) *Error {
	if channel > c.cfg.ChannelMax {
		_, _, err := c.sessionForChannel(channel)
		return err
	}
	c.h.Flush()
	c.h.Lock()
	defer c.h.Unlock()
	if c.byRemote.get(uint32(channel)) != nil { // CFG R18
		return errorf(ErrCondNotAllowed, "channel %d is in use", channel)
	}
	var s *Session
	if rc := b.RemoteChannel; rc.Set {
		s = c.byLocal.get(uint32(rc.V))
		if s == nil || s.begun {
			return errorf(ErrCondNotAllowed, "no such channel: %d", rc.V)
		}
	} else {
		var err *Error
		if s, err = c.newSession(); err != nil {
			return err
		}
	}
	s.begun = true
	s.memory = recordOctets
	c.Kept += s.memory
	s.remoteChannel = channel
	s.remoteHandleMax = b.HandleMax.Or(math.MaxUint32)
	c.maxHandle = s.remoteHandleMax
	s.nextIncomingID.Store(b.NextOutgoingID)
	s.inLimit.Add(b.NextOutgoingID)
	s.remoteLimit = s.nextOutgoingID + Serial(min(b.IncomingWindow, UnlimitedWindow))
	c.byRemote.put(uint32(channel), s)
	if !b.RemoteChannel.Set {
		s.sendBegin(Some(channel))
	}
	if x, ok := s.Owner.(*barrier); ok {
		s.End(nil)
		c.h.SessionFlow(x.beside)
	}
	if s.endSent.Load() {
		return nil
	}
	return c.h.RemoteBegin(s, b)
}

// Begin starts a session from this end. It is usable at once, before the peer's begin arrives.
func (c *Conn) Begin() (*Session, *Error) {
	s, err := c.newSession()
	if err != nil {
		return nil, err
	}
	s.sendBegin(Opt[uint16]{})
	return s, nil
}

// Channels returns the maximum number of sessions.
func (c *Conn) Channels() int { return int(c.maxChan) + 1 }

// FreeChannels returns how many more sessions may be started.
func (c *Conn) FreeChannels() int { return int(c.maxChan) + 1 - c.byLocal.n }

func (c *Conn) newSession() (*Session, *Error) {
	for ch := c.freeChan; ch <= uint32(c.maxChan); ch++ {
		if c.byLocal.get(ch) == nil {
			c.freeChan = ch + 1
			s := &Session{Conn: c, channel: uint16(ch), WindowTarget: defaultFlowWindow, nextOutgoingID: Serial(c.cfg.FirstTransferID), remoteHandleMax: c.maxHandle}
			if c.cfg.SessionFrames != 0 {
				s.WindowTarget = c.cfg.SessionFrames
			}
			s.inLimit.Store(s.beginWindow())
			c.byLocal.put(ch, s)
			return s, nil
		}
	}
	for ch := range uint32(c.maxChan) + 1 {
		if s := c.byLocal.get(ch); s != nil && s.endDeferred {
			s.End(nil)
			return c.newSession()
		}
	}
	return nil, errorf(ErrCondNotAllowed, "no channel left below %d", c.maxChan)
}

func (c *Conn) handleEnd(channel uint16, e *End) *Error {
	s, _, err := c.sessionForChannel(channel)
	if err != nil {
		return err
	}
	c.h.Flush()
	c.endSession(channel, s, e)
	if x, ok := s.Owner.(*barrier); ok {
		return x.answered()
	}
	return nil
}

func (c *Conn) endSession(channel uint16, s *Session, e *End) {
	c.h.Lock()
	defer c.h.Unlock()
	s.endReceived = true
	s.endWatch()
	if !s.endSent.Load() {
		c.h.RemoteEnd(s, e)
	}
	if !s.endDeferred { // CFG R34: answer at once; the links end with the session
		s.End(nil)
		s.freeChannel()
	}
	c.Kept -= s.memory
	c.byRemote.del(uint32(channel))
}

// Sessions calls f for every session that is not ended.
func (c *Conn) Sessions(f func(*Session)) {
	c.byLocal.each(func(s *Session) {
		if _, hidden := s.Owner.(*barrier); !hidden && !s.endSent.Load() && !s.endDeferred {
			f(s)
		}
	})
}

// Prepare encodes the pending dispositions and flows. The owner calls it before it takes Out.
func (c *Conn) Prepare() {
	for i, s := range c.dirty {
		s.prepare()
		c.dirty[i] = nil
	}
	c.dirty, c.unprepared = c.dirty[:0], 0
}

// Pending returns about how many octets wait to be written: those in Out, and the dispositions that Prepare has yet to encode.
func (c *Conn) Pending() int { return len(c.Out) + c.unprepared }
