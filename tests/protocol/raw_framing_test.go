package protocol

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/router"
)

// CFG 11.1: the frames and log lines that follow a peer's protocol error.

// customFrame encodes a frame with arbitrary, possibly invalid header fields.
func customFrame(size uint32, doff, typ byte, channel uint16, body ...byte) []byte {
	b := binary.BigEndian.AppendUint32(nil, size)
	b = append(b, doff, typ)
	b = binary.BigEndian.AppendUint16(b, channel)
	return append(b, body...)
}

// bodyFrame encodes a frame with a valid header and an arbitrary body.
func bodyFrame(channel uint16, body ...byte) []byte {
	return customFrame(uint32(8+len(body)), 2, 0, channel, body...)
}

func frame(channel uint16, p amqp.Performative) []byte {
	return amqp.AppendFrame(nil, amqp.FrameAMQP, channel, p)
}

// readUntilEOF returns all bytes that arrive until the router closes the socket.
func readUntilEOF(p *rawpeer.Peer) []byte {
	p.T.Helper()
	_ = p.Conn.SetReadDeadline(time.Now().Add(p.Timeout))
	b, err := io.ReadAll(p.Conn)
	if err != nil && rawpeer.IsTimeout(err) {
		p.T.Fatalf("connection is still open after %v; read %q", p.Timeout, append(p.Buf, b...))
	}
	b = append(p.Buf, b...)
	p.Buf = nil
	return b
}

// expectErrorClose checks that a connection ends as CFG 11.1 says. After the router's open, it sends only a close; before that, it
// sends a header and an empty open first. An empty description matches any.
func (r *rawRouter) expectErrorClose(t *testing.T, p *rawpeer.Peer, opened bool, condition amqp.Symbol, description string) {
	t.Helper()
	got := readUntilEOF(p)
	if !opened {
		head := append(amqp.HeaderAMQP[:], frame(0, &amqp.Open{})...)
		if !bytes.HasPrefix(got, head) {
			t.Fatalf("got %q, want it to begin with %q", got, head)
		}
		got = got[len(head):]
	}
	if description == "" {
		body := got[min(8, len(got)):]
		x, _, err := amqp.DecodePerformative(body)
		c, ok := x.(*amqp.Close)
		if err != nil || !ok || c.Error == nil || c.Error.Condition != condition {
			t.Fatalf("got %q, want a close with %s", got, condition)
		}
		description = c.Error.Description
	}
	want := frame(0, &amqp.Close{Error: &amqp.Error{Condition: condition, Description: description}})
	if !bytes.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
	said := fmt.Sprintf("%s %s", condition, description)
	if description == "connection aborted" {
		said = "the peer disconnected without a close frame"
	}
	r.log.wait(t, "SERVER (info) [C1] Connection from 127.0.0.1:", "failed: "+said)
}

// checkWireError runs one connection against a new router, and expects it to be closed with the given error. input is sent after
// the handshake, which is "open", "session", or "" for none.
func checkWireError(t *testing.T, handshake string, input []byte, condition amqp.Symbol, description string, change ...func(*rawConfig)) {
	t.Helper()
	r := startRouter(t, change...)
	before := r.counts()
	p := r.dial(t)
	switch handshake {
	case "open":
		p.Open()
	case "session":
		p.Open()
		p.Begin(0)
	}
	p.Write(input)
	r.expectErrorClose(t, p, handshake != "", condition, description)
	r.checkHealthy(t, before)
}

// R1 is in TestL13HandshakeTimeout.

func TestR2UnknownProtocol(t *testing.T) {
	tests := []struct{ name, input, quoted string }{
		{"HTTP", "GET / HTTP/1.1\r\nHost: router\r\n\r\n", `GET / HTTP/1.1\x0d\x0aHost: router\x0d\x0a\x0d\x0a`},
		{"AMQP 0-9-1", "AMQP\x00\x00\x09\x01", `AMQP\x00\x00\x09\x01`},
		{"no protocol", "\xff\xfe\x00\x01\x02\x03\x04\x05", `\xff\xfe\x00\x01\x02\x03\x04\x05`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			checkWireError(t, "", []byte(tt.input), "amqp:connection:framing-error", "Unknown protocol detected: '"+tt.quoted+"'")
		})
	}
}

func TestR3IncompatibleVersion(t *testing.T) {
	checkWireError(t, "", []byte("AMQP\x00\x01\x01\x00"), "amqp:connection:framing-error",
		`Incompatible AMQP connection detected: 'AMQP\x00\x01\x01\x00'`)
}

// expectOnly checks that the router sends exactly these bytes and then closes the socket.
func expectOnly(p *rawpeer.Peer, want []byte) {
	p.T.Helper()
	if got := readUntilEOF(p); !bytes.Equal(got, want) {
		p.T.Errorf("got %q before the end, want %q", got, want)
	}
}

func TestR4AuthenticationSkipped(t *testing.T) {
	r := startRouter(t, func(c *rawConfig) { c.auth = true })
	p := r.dial(t)
	p.Write(amqp.HeaderAMQP[:])
	expectOnly(p, nil)
	r.log.wait(t, "SERVER (info) [C1]", "failed: amqp:connection:policy-error Client skipped authentication - forbidden")
	r.awaitCounts(t, r.empty)
}

func TestR6TLSWithoutProfile(t *testing.T) {
	for name, input := range map[string]string{
		"TLS header":   "AMQP\x02\x01\x00\x00",
		"client hello": "\x16\x03\x01\x00\xc8\x01\x00\x00\xc4\x03\x03",
	} {
		t.Run(name, func(t *testing.T) {
			r := startRouter(t)
			p := r.dial(t)
			p.Write([]byte(input))
			expectOnly(p, nil)
			r.log.wait(t, "SERVER (info) [C1]", "failed: amqp:connection:policy-error")
			r.awaitCounts(t, r.empty)
		})
	}
}

func TestR7SASLNotFinished(t *testing.T) {
	r := startRouter(t)
	p := r.dial(t)
	p.Write(amqp.HeaderSASL[:], amqp.HeaderAMQP[:], frame(0, &amqp.Open{ContainerID: "raw"}))
	mechanisms := amqp.AppendFrame(nil, amqp.FrameSASL, 0, &amqp.SASLMechanisms{Mechanisms: []amqp.Symbol{"ANONYMOUS"}})
	expectOnly(p, append(amqp.HeaderSASL[:], mechanisms...))
	r.log.wait(t, "SERVER (info) [C1]", "failed: ")
	r.awaitCounts(t, r.empty)
}

func TestR8MalformedFrameHeader(t *testing.T) {
	tests := []struct {
		name  string
		input []byte
	}{
		{"size 0", customFrame(0, 2, 0, 0)},
		{"size 4", customFrame(4, 2, 0, 0)},
		{"size 7", customFrame(7, 2, 0, 0)},
		{"data offset 0", customFrame(8, 0, 0, 0)},
		{"data offset 1", customFrame(8, 1, 0, 0)},
		{"data offset beyond the frame", customFrame(8, 255, 0, 0)},
		{"data offset just beyond the frame", customFrame(11, 3, 0, 0, 0, 0, 0)},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			checkWireError(t, "open", tt.input, "amqp:connection:framing-error", "malformed frame")
		})
		t.Run(tt.name+" before open", func(t *testing.T) {
			checkWireError(t, "", append(amqp.HeaderAMQP[:], tt.input...), "amqp:connection:framing-error", "malformed frame")
		})
	}
}

// Only the frame's size is sent, because the router must reply without waiting for its body.
func TestR9FrameTooLarge(t *testing.T) {
	for _, size := range []uint32{16385, 1 << 20, 0xffffffff} {
		input := customFrame(size, 2, 0, 0)[:4]
		want := fmt.Sprintf("malformed frame: %d bytes exceed the maximum frame size of 16384", size)
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			checkWireError(t, "open", input, "amqp:connection:framing-error", want)
		})
		t.Run(fmt.Sprint(size, " before open"), func(t *testing.T) {
			checkWireError(t, "", append(amqp.HeaderAMQP[:], input...), "amqp:connection:framing-error", want)
		})
	}
	t.Run("the largest frame is accepted", func(t *testing.T) {
		r := startRouter(t)
		p := r.open(t)
		if got := paddedBegin(p, 16384); len(got) != 16384 {
			t.Fatalf("the test's frame has %d bytes, want 16384", len(got))
		} else {
			p.Write(got)
		}
		p.Barrier()
	})
}

// The router handles a max-frame-size that is larger than its read buffer.
func TestFrameLongerThanARead(t *testing.T) {
	r := startRouter(t, func(c *rawConfig) { c.conn.MaxFrameSize = 1 << 20 })
	p := r.open(t)
	b := paddedBegin(p, 1<<20)
	for len(b) > 0 {
		n := min(len(b), 300000)
		p.Write(b[:n])
		b = b[n:]
	}
	p.Barrier()
	p.Write(customFrame(1<<20+1, 2, 0, 0)[:4])
	r.expectErrorClose(t, p, true, "amqp:connection:framing-error", "malformed frame: 1048577 bytes exceed the maximum frame size of 1048576")
}

// paddedBegin encodes a begin on channel 1 in a frame of n bytes.
func paddedBegin(p *rawpeer.Peer, n int) []byte {
	p.T.Helper()
	pad := n
	for {
		props := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("pad"), Value: strings.Repeat("x", pad)}})
		b := frame(1, &amqp.Begin{Properties: props})
		if len(b) <= n {
			p.Sessions[1] = &rawpeer.Session{Links: map[uint32]*rawpeer.Link{}}
			return b
		}
		pad -= len(b) - n
	}
}

func TestR10ExtendedHeader(t *testing.T) {
	r := startRouter(t)
	p := r.open(t)
	body := (&amqp.Begin{}).Append(nil)
	b := customFrame(uint32(8+12+len(body)), 5, 0, 0)
	b = append(b, "twelve bytes"...)
	p.Write(append(b, body...))
	rawpeer.Take[*amqp.Begin](p)
}

func TestR11FrameType(t *testing.T) {
	for _, typ := range []byte{1, 2, 9, 255} {
		t.Run(fmt.Sprint(typ), func(t *testing.T) {
			begin := (&amqp.Begin{}).Append(nil)
			checkWireError(t, "open", customFrame(uint32(8+len(begin)), 2, typ, 0, begin...), "amqp:connection:framing-error", "")
		})
	}
}

func TestR12UndecodableBody(t *testing.T) {
	tests := []struct {
		name      string
		body      []byte
		condition amqp.Symbol
	}{
		{"unknown descriptor", []byte{0x00, 0x53, 0x99, 0x45}, "amqp:not-implemented"},
		{"unknown symbolic descriptor", []byte("\x00\xa3\x08nobody:x\x45"), "amqp:not-implemented"},
		{"a SASL performative", (&amqp.SASLInit{Mechanism: "ANONYMOUS"}).Append(nil), "amqp:not-implemented"},
		{"not a described value", []byte{0x45}, "amqp:decode-error"},
		{"described, but not a list", []byte{0x00, 0x53, 0x11, 0x40}, "amqp:decode-error"},
		{"unknown constructor", []byte{0x00, 0x53, 0x11, 0xc0, 2, 1, 0x99}, "amqp:decode-error"},
		{"truncated list", []byte{0x00, 0x53, 0x11, 0xc0, 50, 4, 0x40}, "amqp:decode-error"},
		{"fields missing", []byte{0x00, 0x53, 0x11, 0x45}, "amqp:decode-error"},
		{"count of 2^31", []byte{0x00, 0x53, 0x11, 0xd0, 0, 0, 0, 5, 0x80, 0, 0, 0, 0x40}, "amqp:decode-error"},
		{"only zeros", make([]byte, 100), "amqp:decode-error"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			checkWireError(t, "open", bodyFrame(0, tt.body...), tt.condition, "")
		})
	}
}

func TestR13BeginBeforeOpen(t *testing.T) {
	checkWireError(t, "", append(amqp.HeaderAMQP[:], frame(0, &amqp.Begin{})...), "amqp:illegal-state", "")
}

func TestR14CloseBeforeOpen(t *testing.T) {
	checkWireError(t, "", append(amqp.HeaderAMQP[:], frame(0, &amqp.Close{})...), "amqp:illegal-state", "")
}

func TestR15SecondOpen(t *testing.T) {
	checkWireError(t, "open", frame(0, &amqp.Open{ContainerID: "again"}), "amqp:illegal-state", "")
}

func TestR16NoSuchChannel(t *testing.T) {
	for name, p := range map[string]amqp.Performative{
		"attach":      &amqp.Attach{Name: "x", Source: &amqp.Source{}, Target: &amqp.Target{}},
		"flow":        &amqp.Flow{},
		"transfer":    &amqp.Transfer{DeliveryID: amqp.Some(uint32(0))},
		"end":         &amqp.End{},
		"detach":      &amqp.Detach{},
		"disposition": &amqp.Disposition{},
	} {
		t.Run(name, func(t *testing.T) {
			checkWireError(t, "session", frame(7, p), "amqp:not-allowed", "no such channel: 7")
		})
	}
	t.Run("after end", func(t *testing.T) {
		input := append(frame(0, &amqp.End{}), frame(0, &amqp.Flow{})...)
		r := startRouter(t)
		p := r.session(t)
		p.Write(input)
		rawpeer.Take[*amqp.End](p)
		r.expectErrorClose(t, p, true, "amqp:not-allowed", "no such channel: 0")
	})
}

func TestR17ChannelAboveMax(t *testing.T) {
	checkWireError(t, "open", frame(32768, &amqp.Begin{}), "amqp:connection:framing-error",
		"remote channel 32768 is above negotiated channel_max 32767.")
	checkWireError(t, "open", frame(3, &amqp.Begin{}), "amqp:connection:framing-error",
		"remote channel 3 is above negotiated channel_max 2.", withConn(func(o *router.ConnOptions) { o.MaxSessions = 3 }))
}

func TestR18ChannelInUse(t *testing.T) {
	checkWireError(t, "session", frame(0, &amqp.Begin{}), "amqp:not-allowed", "")
}

func TestR19NoSuchHandle(t *testing.T) {
	for name, p := range map[string]amqp.Performative{
		"transfer": &amqp.Transfer{Handle: 70000, DeliveryID: amqp.Some(uint32(0))},
		"flow":     &amqp.Flow{Handle: amqp.Some(uint32(70000))},
		"detach":   &amqp.Detach{Handle: 70000},
	} {
		t.Run(name, func(t *testing.T) {
			checkWireError(t, "session", frame(0, p), "amqp:invalid-field", "no such handle: 70000")
		})
	}
}

func TestR20WindowViolation(t *testing.T) {
	r := startRouter(t, withConn(func(o *router.ConnOptions) { o.MaxSessionFrames = 4 }))
	before := r.counts()
	consumer := r.session(t)
	in := consumer.Receiver("q", 100)
	p := r.session(t)
	l := p.Sender("q")
	l.AwaitCredit(250)
	// The message has six frames. The window is four, and reopens only when half is used, which cannot happen within one write.
	parts, _ := l.EncodeParts(rawpeer.Split(rawpeer.DataMessage(600), 110), nil)
	p.Write(parts...)
	p.ExpectClose("amqp:session:window-violation", "incoming session window exceeded")
	r.flush(t, consumer)
	if n := in.PendingTransfers(); n != 0 {
		t.Errorf("the consumer has %d transfers of the message", n)
	}
	consumer.Close()
	r.checkHealthy(t, before)
}

func TestR21LinkNameTwice(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p := r.session(t)
	attach := amqp.Attach{Name: "twice", Handle: 0, Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some("q")}}
	p.Send(0, &attach)
	rawpeer.Take[*amqp.Attach](p)
	// The same name in the opposite direction is a different link.
	other := amqp.Attach{Name: "twice", Handle: 1, Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some("p")}, Target: &amqp.Target{}}
	p.Send(0, &other)
	rawpeer.Take[*amqp.Attach](p)
	again := attach
	again.Handle = 2
	p.Send(0, &again)
	p.ExpectClose("amqp:invalid-field", "link name already attached: twice")
	r.checkHealthy(t, before)
}

func TestR22HandleInUse(t *testing.T) {
	attach := func(name string) []byte {
		return frame(0, &amqp.Attach{Name: name, Source: &amqp.Source{}, Target: &amqp.Target{}})
	}
	r := startRouter(t)
	before := r.counts()
	p := r.session(t)
	p.Write(attach("a"))
	rawpeer.Take[*amqp.Attach](p)
	p.Write(attach("b"))
	p.ExpectClose("amqp:session:handle-in-use", "")
	r.checkHealthy(t, before)
}

// checkTransferError sends frames on a link that has credit and one successful delivery, and expects the connection to be closed
// with the given error.
func checkTransferError(t *testing.T, input func(l *rawpeer.Link) []byte, condition amqp.Symbol, description string) {
	t.Helper()
	r := startRouter(t)
	before := r.counts()
	consumer := r.session(t)
	in := consumer.Receiver("q", 100)
	p := r.session(t)
	l := p.Sender("q")
	l.AwaitCredit(250)
	l.Send(rawpeer.Message("first"), true)
	if got := in.Receive().Body(); got != "first" {
		t.Fatalf("received %q", got)
	}
	p.Write(input(l))
	p.ExpectClose(condition, description)
	r.expectQuiet(t, consumer)
	consumer.Close()
	r.checkHealthy(t, before)
}

func TestR23DeliveryIDOutOfSequence(t *testing.T) {
	checkTransferError(t, func(l *rawpeer.Link) []byte {
		return l.EncodeTransfer(amqp.Transfer{DeliveryID: amqp.Some(uint32(5)), DeliveryTag: []byte("x")}, rawpeer.Message("x"))
	}, "amqp:session:invalid-field", "sequencing error, expected delivery-id 1, got 5")
}

func TestR24ContinuationChanges(t *testing.T) {
	t.Run("delivery-id", func(t *testing.T) {
		checkTransferError(t, func(l *rawpeer.Link) []byte {
			b, _ := l.EncodeParts(rawpeer.Split(rawpeer.DataMessage(300), 100), func(i int, t *amqp.Transfer) {
				if i == 1 {
					t.DeliveryID = amqp.Some(uint32(2))
				}
			})
			return slices.Concat(b...)
		}, "amqp:invalid-field", "invalid delivery-id for a continuation transfer")
	})
	t.Run("settled to unsettled", func(t *testing.T) {
		checkTransferError(t, func(l *rawpeer.Link) []byte {
			b, _ := l.EncodeParts(rawpeer.Split(rawpeer.DataMessage(300), 100), func(i int, t *amqp.Transfer) { t.Settled = amqp.Some(i == 0) })
			return slices.Concat(b...)
		}, "amqp:invalid-field", "invalid transition from settled to unsettled")
	})
}

func TestR25TransferWithoutCredit(t *testing.T) {
	const text = "amqp:link:transfer-limit-exceeded"
	t.Run("link that never had credit", func(t *testing.T) {
		r := startRouter(t)
		before := r.counts()
		p := r.session(t)
		l := p.Sender("nobody")
		l.Send(rawpeer.Message("x"), false)
		if d := l.TakeDetach(); d.Error == nil || d.Error.Condition != text {
			t.Fatalf("detach with %v, want %s", d.Error, text)
		}
		p.Send(0, &amqp.Detach{Handle: l.Handle, Closed: true})
		r.expectQuiet(t, p)
		p.Close()
		r.checkHealthy(t, before)
	})
	// Frames that the peer sent before it saw the detach cause no further error, and are not routed.
	t.Run("frames sent before the detach arrived", func(t *testing.T) {
		r := startRouter(t, withCapacity(2))
		before := r.counts()
		consumer := r.session(t)
		in := consumer.Receiver("q", 100)
		p := r.session(t)
		l := p.Sender("q")
		l.AwaitCredit(2)
		const most = 2 + 4*2 + 50 // deliveries accepted: a sender may slightly exceed its credit and make up for it later
		var b []byte
		var want []string
		for i := range most + 3 {
			if i < most {
				want = append(want, fmt.Sprintf("message %d", i))
			}
			parts, _ := l.EncodeParts(rawpeer.Split(rawpeer.Message(fmt.Sprintf("message %d", i)), 7), nil)
			b = append(b, slices.Concat(parts...)...)
		}
		p.Write(b)
		if d := l.TakeDetach(); d.Error == nil || d.Error.Condition != text {
			t.Fatalf("detach with %v, want %s", d.Error, text)
		}
		if got := in.ReceiveBodies(most); !slices.Equal(got, want) {
			t.Errorf("received %q", got)
		}
		p.Send(0, &amqp.Detach{Handle: l.Handle, Closed: true})
		again := p.Sender("q")
		again.AwaitCredit(2)
		r.expectQuiet(t, p, consumer)
		p.Close()
		consumer.Close()
		r.checkHealthy(t, before)
	})
}

func TestR26AttachWithoutName(t *testing.T) {
	// handle 0, role sender, no termini
	checkWireError(t, "session", bodyFrame(0, 0x00, 0x53, 0x12, 0xc0, 4, 3, 0x40, 0x43, 0x42), "amqp:decode-error", "")
}

func TestR27SmallMaxFrameSize(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p := r.dial(t)
	p.OpenWith(&amqp.Open{ContainerID: "raw", MaxFrameSize: amqp.Some(uint32(100))})
	r.log.wait(t, "[C1]", "max-frame-size", "100", "512")
	p.Begin(0)
	in := p.Receiver("q", 10)
	sender := r.session(t)
	l := sender.Sender("q")
	l.AwaitCredit(250)
	payload := rawpeer.DataMessage(2000)
	l.Send(payload, true)
	d := in.Receive()
	if !bytes.Equal(d.Payload, payload) {
		t.Errorf("the message of %d bytes arrived changed, with %d bytes", len(payload), len(d.Payload))
	}
	if d.Frames != 5 {
		t.Errorf("%d frames, want 5 of at most 512 bytes", d.Frames)
	}
	p.Close()
	sender.Close()
	r.checkHealthy(t, before)
}

func TestR28OpenFields(t *testing.T) {
	t.Run("without container-id", func(t *testing.T) {
		r := startRouter(t)
		p := r.dial(t)
		p.Write(amqp.HeaderAMQP[:], bodyFrame(0, 0x00, 0x53, 0x10, 0x45))
		p.ExpectHeader(amqp.HeaderAMQP)
		if o := rawpeer.Take[*amqp.Open](p); o.ContainerID != "R" {
			t.Errorf("open with container-id %q", o.ContainerID)
		}
		p.Close()
	})
	for name, fields := range map[string][]byte{
		"container-id a number":   {0x52, 1},
		"max-frame-size a string": {0xa1, 1, 'x', 0x40, 0xa1, 1, 'y'},
		"channel-max a uint":      {0xa1, 1, 'x', 0x40, 0x40, 0x52, 7},
		"properties not a map":    {0xa1, 1, 'x', 0x40, 0x40, 0x40, 0x40, 0x40, 0x40, 0x40, 0x40, 0x45},
		"too many fields":         {0x40, 0x40, 0x40, 0x40, 0x40, 0x40, 0x40, 0x40, 0x40, 0x40, 0x40},
		"negative idle-time-out":  {0xa1, 1, 'x', 0x40, 0x40, 0x40, 0x54, 0xff},
	} {
		t.Run(name, func(t *testing.T) {
			body := []byte{0x00, 0x53, 0x10, 0xc0, byte(len(fields) + 1), byte(countFields(t, fields))}
			input := append(amqp.HeaderAMQP[:], bodyFrame(0, append(body, fields...)...)...)
			checkWireError(t, "", input, "amqp:decode-error", "")
		})
	}
}

func countFields(t *testing.T, b []byte) int {
	t.Helper()
	n := 0
	for ; len(b) > 0; n++ {
		m, err := amqp.SkipValue(b)
		if err != nil {
			t.Fatal(err)
		}
		b = b[m:]
	}
	return n
}

// R29 is in TestU02BrokenSections.

func TestR30BadRouterAnnotations(t *testing.T) {
	tests := []struct {
		name        string
		annotations amqp.Map
		text        string
	}{
		{"x-opt-qd.to", amqp.Map{{Key: amqp.Symbol("x-opt-qd.to"), Value: int32(1)}}, "to-override not a valid string type"},
		{"x-opt-qd.ingress", amqp.Map{{Key: amqp.Symbol("x-opt-qd.ingress"), Value: amqp.List{}}}, "ingress router not a string type"},
		{"x-opt-qd.trace", amqp.Map{{Key: amqp.Symbol("x-opt-qd.trace"), Value: "0/A"}}, "trace annotation is not a list"},
		{"in x-opt-qd.trace", amqp.Map{{Key: amqp.Symbol("x-opt-qd.trace"), Value: amqp.List{"0/A", int32(1)}}}, "trace list contains non-string entries"},
	}
	r := startRouter(t, withConn(func(o *router.ConnOptions) { o.StripIn = false }))
	before := r.counts()
	consumer := r.session(t)
	in := consumer.Receiver("q", 100)
	p := r.session(t)
	l := p.Sender("q")
	l.AwaitCredit(250)
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			id := l.Send((&amqp.Message{MessageAnnotations: tt.annotations, Body: "x"}).Append(nil), false)
			want := fmt.Sprintf("rejected amqp:invalid-field %q", tt.text)
			if got := p.Outcomes(id)[id]; got != want {
				t.Errorf("outcome %s, want %s", got, want)
			}
			r.log.wait(t, "ROUTER (warning) [C", "Message rejected - invalid MA section: "+tt.text)
			l.AwaitCredit(250)
		})
	}
	l.Send(rawpeer.Message("good"), true)
	if got := in.Receive().Body(); got != "good" {
		t.Errorf("received %q, want the good one alone", got)
	}
	consumer.Close()
	p.Close()
	r.checkHealthy(t, before)

	t.Run("stripped annotations are not validated", func(t *testing.T) {
		r := startRouter(t)
		p := r.session(t)
		in := p.Receiver("q", 100)
		l := p.Sender("q")
		l.AwaitCredit(250)
		for _, tt := range tests {
			l.Send((&amqp.Message{MessageAnnotations: tt.annotations, Body: tt.name}).Append(nil), true)
			if got := in.Receive().Body(); got != tt.name {
				t.Errorf("received %q, want %q", got, tt.name)
			}
		}
	})
}

func TestR32ConnectionAborted(t *testing.T) {
	t.Run("half closed", func(t *testing.T) {
		r := startRouter(t)
		before := r.counts()
		p := r.session(t)
		p.Receiver("q", 10)
		if err := p.Conn.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		r.expectErrorClose(t, p, true, "amqp:connection:framing-error", "connection aborted")
		r.checkHealthy(t, before)
	})
	t.Run("reset", func(t *testing.T) {
		r := startRouter(t)
		before := r.counts()
		p := r.session(t)
		p.Receiver("q", 10)
		if err := p.Conn.(interface{ SetLinger(int) error }).SetLinger(0); err != nil {
			t.Fatal(err)
		}
		p.Conn.Close()
		r.log.wait(t, "SERVER (info) [C1]", "failed: the peer disconnected: connection reset by peer")
		r.checkHealthy(t, before)
	})
}

// R33 is in TestR33HalfAFrame.

func TestR34EndWithLinks(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p := r.session(t)
	for i := range 3 {
		p.Receiver(fmt.Sprint("in", i), 10)
		p.Sender(fmt.Sprint("out", i))
	}
	p.Send(0, &amqp.End{})
	rawpeer.Take[*amqp.End](p)
	r.expectQuiet(t, p) // no detach
	r.awaitCounts(t, before.plus(1, 0, 0))
	p.Begin(0) // the channel is free again
	p.Close()
	r.checkHealthy(t, before)
}

func TestR35DataAfterClose(t *testing.T) {
	r := startRouter(t)
	before := r.counts()
	p := r.open(t)
	p.Write(frame(0, &amqp.Close{}), frame(0, &amqp.Begin{}))
	expectOnly(p, frame(0, &amqp.Close{}))
	r.log.wait(t, "SERVER (info) [C1]", "failed: amqp:connection:framing-error data after close")
	r.checkHealthy(t, before)
}

func TestR36LinksOfTheWrongRole(t *testing.T) {
	asked := amqp.AppendValue(nil, amqp.Symbol("qd.router"))
	tests := []struct {
		name         string
		role         router.Role
		capabilities amqp.Raw
		condition    amqp.Symbol
		description  string
	}{
		{"endpoint on an inter-router connection", router.RoleInterRouter, nil,
			"qd:connection-role", "Link attach forbidden on inter-router connection"},
		{"router on a client's connection", router.RoleNormal, asked,
			"qd:forbidden", "Connectivity to the node is forbidden"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := startRouter(t, withConn(func(o *router.ConnOptions) { o.Role = tt.role }))
			before := r.counts()
			p := r.session(t)
			s := p.AttachSender(0, &amqp.Attach{Source: &amqp.Source{Address: amqp.Some("mine")},
				Target: &amqp.Target{Address: amqp.Some("qdrouter"), Capabilities: tt.capabilities}})
			if s.Attach.Target != nil || s.Attach.Source == nil || s.Attach.Source.Address.V != "mine" {
				t.Errorf("sender answered with source %+v and target %+v", s.Attach.Source, s.Attach.Target)
			}
			s.ExpectRefusal(tt.condition, tt.description)
			in := p.AttachReceiver(0, &amqp.Attach{Source: &amqp.Source{Address: amqp.Some("qdrouter"), Capabilities: tt.capabilities},
				Target: &amqp.Target{Address: amqp.Some("mine")}}, 0)
			if in.Attach.Source != nil || in.Attach.Target == nil || in.Attach.Target.Address.V != "mine" {
				t.Errorf("receiver answered with source %+v and target %+v", in.Attach.Source, in.Attach.Target)
			}
			in.ExpectRefusal(tt.condition, tt.description)
			r.expectQuiet(t, p)
			p.Close()
			r.awaitCounts(t, before)
		})
	}
}

// A bystander exchanges a message every few milliseconds, until stop checks the result.
type bystander struct {
	goroutineTB
	end     chan struct{}
	done    chan struct{}
	longest time.Duration // the longest round trip
	passed  int
}

func (r *rawRouter) bystander(t testing.TB) *bystander {
	b := &bystander{goroutineTB: goroutineTB{t, make(chan string, 1)}, end: make(chan struct{}), done: make(chan struct{})}
	receiver, sender := r.session(t), r.session(t)
	in := receiver.Receiver("bystander", 1000)
	out := sender.Sender("bystander")
	out.AwaitCredit(250)
	receiver.T, sender.T = b, b
	go func() {
		defer close(b.done)
		beat := time.NewTicker(5 * time.Millisecond)
		defer beat.Stop()
		for {
			start := time.Now()
			id := out.Send(rawpeer.Message(fmt.Sprint(b.passed)), false)
			d := in.Receive()
			if d.Body() != fmt.Sprint(b.passed) {
				b.Fatalf("message %d arrived as %q", b.passed, d.Body())
			}
			in.Settle(d, amqp.StateAccepted)
			if got := sender.Outcomes(id)[id]; got != "accepted" {
				b.Fatalf("message %d was %s", b.passed, got)
			}
			in.Flow(1000)
			b.passed++
			b.longest = max(b.longest, time.Since(start))
			select {
			case <-beat.C:
			case <-b.end:
				receiver.Close()
				sender.Close()
				return
			}
		}
	}()
	return b
}

// stop stops the bystander, which must have exchanged every message in time.
func (b *bystander) stop(t testing.TB) {
	t.Helper()
	close(b.end)
	<-b.done
	select {
	case why := <-b.failed:
		t.Errorf("bystander: %s", why)
	default:
	}
	if b.longest > rawWait/2 { // generous, even on a busy machine
		t.Errorf("a message of the bystander took %v", b.longest)
	}
	t.Logf("the bystander passed %d messages, the slowest in %v", b.passed, b.longest)
}

// FC U03: broken frames. Each connection ends within a second, with an error and one log line. It allocates little memory, and a
// bystander is unaffected.
func TestU03BrokenFrameHeaders(t *testing.T) {
	const maxFrame = 1 << 18
	open := func(field ...byte) []byte { // field is the encoded offered-capabilities
		body := []byte{0xa1, 1, 'x', 0x40, 0x40, 0x40, 0x40, 0x40, 0x40}
		body = append(body, field...)
		list := binary.BigEndian.AppendUint32([]byte{0x00, 0x53, 0x10, 0xd0}, uint32(4+len(body)))
		list = binary.BigEndian.AppendUint32(list, 8)
		return bodyFrame(0, append(list, body...)...)
	}
	nested := []byte{0x40}
	for range 10_000 {
		m := binary.BigEndian.AppendUint32([]byte{0xd1}, uint32(4+1+len(nested)))
		m = binary.BigEndian.AppendUint32(m, 2)
		nested = append(append(m, 0x43), nested...)
	}
	const framing, decode = "amqp:connection:framing-error", "amqp:decode-error"
	tests := []struct {
		name      string
		input     []byte
		condition amqp.Symbol
	}{
		{"size 4", customFrame(4, 2, 0, 0), framing},
		{"size 7", customFrame(7, 2, 0, 0), framing},
		{"size 8 with data offset 255", customFrame(8, 255, 0, 0), framing},
		{"size 0xFFFFFFFF", customFrame(0xffffffff, 2, 0, 0), framing},
		{"size above our max-frame-size", customFrame(maxFrame+1, 2, 0, 0), framing},
		{"data offset 1", customFrame(8, 1, 0, 0), framing},
		{"frame type 9", customFrame(8, 2, 9, 0), framing},
		{"performative 0x99", bodyFrame(0, 0x00, 0x53, 0x99, 0x45), "amqp:not-implemented"},
		{"list with a count of 2^31", bodyFrame(0, 0x00, 0x53, 0x10, 0xd0, 0, 0, 0, 5, 0x80, 0, 0, 0, 0x40), decode},
		{"array of 2^31 elements of width 0", open(0xf0, 0, 0, 0, 5, 0x80, 0, 0, 0, 0x40), decode},
		{"array of 2^31 empty lists", open(0xf0, 0, 0, 0, 5, 0x80, 0, 0, 0, 0x45), decode},
		{"maps nested 10,000 deep", open(nested...), decode},
		{"descriptors nested 10,000 deep", open(make([]byte, 10_000)...), decode},
	}
	r := startRouter(t, withConn(func(o *router.ConnOptions) { o.MaxFrameSize = maxFrame }), func(c *rawConfig) {
		c.router.Log.(*rawLog).minLevel = router.Debug // logs every failure instead of one per minute (CFG M17)
	})
	before := r.counts()
	b := r.bystander(t)
	number := 2 // connections so far
	for _, when := range []string{"after open", "instead of open"} {
		for _, tt := range tests {
			t.Run(tt.name+" "+when, func(t *testing.T) {
				p := r.dial(t)
				number++
				if when == "after open" {
					p.Open()
				} else {
					p.Write(amqp.HeaderAMQP[:])
					p.ExpectHeader(amqp.HeaderAMQP)
				}
				var m0, m1 runtime.MemStats
				runtime.ReadMemStats(&m0)
				start := time.Now()
				p.Write(tt.input)
				if when != "after open" {
					if o := rawpeer.Take[*amqp.Open](p); o.ContainerID != "" {
						t.Errorf("open with container-id %q", o.ContainerID)
					}
				}
				p.ExpectClose(tt.condition, "")
				if took := time.Since(start); took > rawWait/2 { // the field case allows one second on an idle machine
					t.Errorf("took %v", took)
				}
				// The total allocated meanwhile, including by the bystander, is an upper bound on the memory in use.
				runtime.ReadMemStats(&m1)
				if n := m1.TotalAlloc - m0.TotalAlloc; n > 10<<20 {
					t.Errorf("%d bytes allocated, want at most 10 MiB", n)
				}
				mark := fmt.Sprintf("[C%d]", number)
				r.log.wait(t, mark, "failed: "+string(tt.condition))
				if lines, _ := r.log.matching("SERVER", mark, "failed"); len(lines) != 1 {
					t.Errorf("log lines: %q, want one", lines)
				}
			})
		}
	}
	b.stop(t)
	r.checkHealthy(t, before)
}
