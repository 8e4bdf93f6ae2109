package standin

import (
	"bufio"
	"cmp"
	"io"
	"net"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
)

const (
	maxFrameSize = 16384
	wideWindow   = 1 << 30
	heartbeat    = 2 * time.Second
	idleTimeout  = 30 * time.Second
)

// A conn answers with the peer's own channels and handles.
type conn struct {
	broker    *Broker
	frameSize int
	sessions  map[uint16]*session
	output    []byte
	wake      chan struct{}
}

type session struct {
	*conn
	channel                    uint16
	links                      map[uint32]*link
	nextIncoming, nextOutgoing uint32
	nextDelivery               uint32
	outgoingLimit              uint32
	waiting                    []frame // for the peer's window
}

type frame struct {
	bytes     []byte
	transfers uint32 // the session's count, including this frame
}

func (b *Broker) serve(socket net.Conn) {
	c := &conn{broker: b, sessions: map[uint16]*session{}, wake: make(chan struct{}, 1)}
	in := bufio.NewReader(socket)
	silence := time.AfterFunc(idleTimeout, func() { socket.Close() })
	defer silence.Stop()
	greet(in, socket)
	b.running.Go(func() { c.writeFrames(socket) })
	defer b.do(func() {
		for _, s := range c.sessions {
			s.end()
		}
		close(c.wake)
	})
	for closed := false; !closed; silence.Reset(idleTimeout) {
		f, err := rawpeer.ReadFrame(in)
		if err != nil {
			return
		}
		b.do(func() { c.handle(f) })
		_, closed = f.Body.(*amqp.Close)
	}
}

// greet exchanges the protocol headers, and admits anyone. The next read reports a failure.
func greet(in io.Reader, out io.Writer) {
	var header amqp.ProtocolHeader
	io.ReadFull(in, header[:])
	if header == amqp.HeaderSASL {
		out.Write(amqp.AppendFrame(header[:], amqp.FrameSASL, 0, &amqp.SASLMechanisms{Mechanisms: []amqp.Symbol{"ANONYMOUS"}}))
		rawpeer.ReadFrame(in)
		out.Write(amqp.AppendFrame(nil, amqp.FrameSASL, 0, &amqp.SASLOutcome{}))
		io.ReadFull(in, header[:])
	}
	out.Write(amqp.HeaderAMQP[:])
}

func (c *conn) writeFrames(socket net.Conn) {
	defer socket.Close()
	for open := true; open; {
		var output []byte
		select {
		case _, open = <-c.wake:
			c.broker.mu.Lock()
			output, c.output = c.output, nil
			c.broker.mu.Unlock()
		case <-time.After(heartbeat):
			output = amqp.AppendFrame(nil, amqp.FrameAMQP, 0, nil)
		}
		socket.Write(output)
	}
}

func (c *conn) write(bytes []byte) {
	c.output = append(c.output, bytes...)
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *conn) handle(f rawpeer.Frame) {
	s := c.sessions[f.Channel]
	switch f.Body.(type) {
	case *amqp.Open, *amqp.Close, *amqp.Begin:
	default:
		if s == nil { // the frame has crossed the broker's end of its session
			return
		}
	}
	switch p := f.Body.(type) {
	case *amqp.Open:
		c.frameSize = int(min(p.MaxFrameSize.Or(maxFrameSize), maxFrameSize))
		properties := amqp.Map{{Key: amqp.Symbol("product"), Value: c.broker.Product}, {Key: amqp.Symbol("version"), Value: "4.0.0"}}
		c.write(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, &amqp.Open{
			ContainerID: cmp.Or(c.broker.Container, c.broker.Name), ChannelMax: amqp.Some(c.broker.Sessions - 1), MaxFrameSize: amqp.Some[uint32](maxFrameSize),
			IdleTimeout: amqp.Some(uint32(idleTimeout.Milliseconds() / 2)), Properties: amqp.AppendValue(nil, properties),
		}))
	case *amqp.Close:
		c.write(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, &amqp.Close{}))
	case *amqp.Begin:
		s = &session{conn: c, channel: f.Channel, links: map[uint32]*link{}, nextIncoming: p.NextOutgoingID, outgoingLimit: p.IncomingWindow}
		c.sessions[f.Channel] = s
		s.send(&amqp.Begin{RemoteChannel: amqp.Some(f.Channel), IncomingWindow: c.broker.window(), OutgoingWindow: wideWindow,
			HandleMax: amqp.Opt[uint32]{V: c.broker.Links - 1, Set: c.broker.Links > 0}})
	case *amqp.End:
		s.end()
		c.write(amqp.AppendFrame(nil, amqp.FrameAMQP, f.Channel, &amqp.End{}))
	case *amqp.Attach:
		s.attach(p)
	case *amqp.Detach:
		s.links[p.Handle].detach(nil)
		delete(s.links, p.Handle)
	case *amqp.Flow:
		s.outgoingLimit = p.NextIncomingID.V + min(p.IncomingWindow, wideWindow)
		s.flush()
		if p.Handle.Set {
			s.links[p.Handle.V].handleFlow(p)
		}
	case *amqp.Transfer:
		s.nextIncoming++
		s.links[p.Handle].handleTransfer(p, f.Payload)
	case *amqp.Disposition:
		s.handleDisposition(p)
	}
}

func (s *session) handleDisposition(d *amqp.Disposition) {
	code, _ := amqp.StateCode(d.State)
	if d.Role != amqp.RoleReceiver || (!d.Settled && (code == 0 || code == amqp.CodeReceived)) {
		return
	}
	for id := d.First; id != d.Last.Or(d.First)+1; id++ {
		for _, l := range s.links {
			l.settle(id, d.State)
		}
	}
	if !d.Settled {
		s.send(&amqp.Disposition{Role: amqp.RoleSender, First: d.First, Last: d.Last, Settled: true, State: d.State})
	}
}

func (s *session) end() {
	for _, l := range s.links {
		l.leave()
	}
	delete(s.sessions, s.channel)
}

func (s *session) send(p amqp.Performative) {
	s.enqueue(amqp.AppendFrame(nil, amqp.FrameAMQP, s.channel, p))
}

func (s *session) enqueue(bytes []byte) {
	s.waiting = append(s.waiting, frame{bytes, s.nextOutgoing})
	s.flush()
}

func (s *session) flush() {
	for len(s.waiting) > 0 && s.waiting[0].transfers <= s.outgoingLimit {
		s.write(s.waiting[0].bytes)
		s.waiting = s.waiting[1:]
	}
}
