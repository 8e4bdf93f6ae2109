package socket

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	"go.uber.org/goleak"

	"qdrouter/internal/testkit/sockettest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testTimeout bounds every wait for an expected event.
const testTimeout = 30 * time.Second

// An invalid frame or a close frame ends the WebSocket with the right status code (RFC 6455 §5).
func TestWebsocketFaults(t *testing.T) {
	unmasked := []byte{finalFrame | opBinary, 1, 'x'}
	for _, tt := range []struct {
		name string
		sent []byte
		code uint16
	}{
		{"not masked", unmasked, closeProtocol},
		{"an extension", sockettest.MaskedFrame(finalFrame|0x40|opBinary, []byte("x")), closeProtocol},
		{"an unknown kind", sockettest.MaskedFrame(finalFrame|0x3, []byte("x")), closeProtocol},
		{"an unknown control frame", sockettest.MaskedFrame(finalFrame|0xb, nil), closeProtocol},
		{"a long ping", sockettest.MaskedFrame(finalFrame|opPing, make([]byte, 126)), closeProtocol},
		{"a ping in pieces", sockettest.MaskedFrame(opPing, nil), closeProtocol},
		{"the rest of nothing", sockettest.MaskedFrame(finalFrame|opContinuation, nil), closeProtocol},
		{"a message within another", append(sockettest.MaskedFrame(opBinary, nil), sockettest.MaskedFrame(opBinary, nil)...), closeProtocol},
		{"a close", sockettest.MaskedFrame(finalFrame|opClose, []byte{0x03, 0xe9}), 1001},
		{"a close with a private code", sockettest.MaskedFrame(finalFrame|opClose, []byte{0x0f, 0xa0, 'x'}), 4000},
		{"a close with a reserved code", sockettest.MaskedFrame(finalFrame|opClose, []byte{0x03, 0xed}), closeProtocol},
		{"a close with too low a code", sockettest.MaskedFrame(finalFrame|opClose, []byte{0x03, 0xe7}), closeProtocol},
		{"a close with half a code", sockettest.MaskedFrame(finalFrame|opClose, []byte{0x03}), closeProtocol},
		{"a close with an invalid reason", sockettest.MaskedFrame(finalFrame|opClose, []byte{0x03, 0xe8, 0xff}), closeNotUTF8},
		{"a close without a code", sockettest.MaskedFrame(finalFrame|opClose, nil), closeNormal},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ours, theirs := sockettest.TCPPair(t)
			defer theirs.Close()
			ours.SetDeadline(time.Now().Add(testTimeout))
			w := NewWebsocket(ours, sockettest.MaskedFrame(finalFrame|opBinary, []byte("before")))
			if _, err := theirs.Write(tt.sent); err != nil {
				t.Fatal(err)
			}
			p := make([]byte, 100)
			if n, err := w.Read(p); string(p[:n]) != "before" || err != nil {
				t.Errorf("read %q, %v, want the data that arrived earlier", p[:n], err)
			}
			if n, err := w.Read(p); n != 0 || err == nil {
				t.Errorf("read %q, %v, want an error", p[:n], err)
			}
			if n, err := w.Write([]byte("x")); n != 0 || err == nil {
				t.Errorf("wrote %d, %v behind the close, want an error", n, err)
			}
			go w.Close()
			theirs.SetReadDeadline(time.Now().Add(testTimeout))
			got := make([]byte, 4)
			if _, err := io.ReadFull(theirs, got); err != nil || !bytes.Equal(got, closeFrame(tt.code)) {
				t.Errorf("answer %x, %v, want %x", got, err, closeFrame(tt.code))
			}
			if n, err := theirs.Read(got); err != io.EOF {
				t.Errorf("%x, %v behind the close, want the end", got[:n], err)
			}
		})
	}
}

// If a client sends pings without reading, the router keeps only one pong, and the client gets that last pong when it resumes
// reading.
func TestPingsWithoutReading(t *testing.T) {
	ours, theirs := sockettest.TCPPair(t)
	w := NewWebsocket(ours, nil)
	s := New(w).(*websocketSocket)
	defer s.Close()
	defer theirs.Close()
	total := 0
	for full := false; !full; { // fill the kernel's buffers
		n, err := s.TryWrite(make([]byte, 100_000))
		if err != nil {
			t.Fatal(err)
		}
		total += n
		full = n < 100_000
	}
	for i := range 1000 {
		_, answer, err := w.in.decode(sockettest.MaskedFrame(finalFrame|opPing, []byte{byte(i)}))
		if err != nil {
			t.Fatal(err)
		}
		w.sendControl(answer, false)
	}
	written := make(chan error, 1)
	go func() {
		_, err := s.Write(make([]byte, 100_000))
		written <- err
	}()
	c := sockettest.NewWebsocketClient(theirs)
	theirs.SetReadDeadline(time.Now().Add(testTimeout))
	for want := total + 100_000; want > 0; {
		op, size, err := c.ReadHeader()
		if err != nil {
			t.Fatal(err)
		}
		if op == opPong {
			if p, _ := c.In.Peek(1); p[0] != byte(999%256) {
				t.Errorf("answer to ping %d, want the last", p[0])
			}
			c.Pongs++
		} else {
			want -= size
		}
		c.In.Discard(size)
	}
	if err := <-written; err != nil || c.Pongs != 1 {
		t.Errorf("%v, %d answers, want 1", err, c.Pongs)
	}
}

// The decoded payload does not depend on how the input is split.
func FuzzFrames(f *testing.F) {
	c := &sockettest.WebsocketClient{}
	for _, p := range []string{"AMQP\x00\x01\x00\x00", string(make([]byte, 200)), string(make([]byte, 70_000))} {
		for range 3 {
			a, b := net.Pipe()
			c.Conn = a
			go func() { c.Write([]byte(p)); a.Close() }()
			all, _ := io.ReadAll(b)
			f.Add(all, uint16(7))
		}
	}
	f.Fuzz(func(t *testing.T, input []byte, cut uint16) {
		read := func(size int) (out []byte, failed error) {
			var u frameDecoder
			for b := bytes.Clone(input); len(b) > 0 && failed == nil; {
				piece := b[:min(size, len(b))]
				b = b[len(piece):]
				n, answer, err := u.decode(piece)
				if len(answer) > 2+maxControl {
					t.Fatalf("an answer of %d bytes", len(answer))
				}
				out, failed = append(out, piece[:n]...), err
			}
			return out, failed
		}
		whole, err := read(len(input) + 1)
		parts, perr := read(int(cut) + 1)
		if !bytes.Equal(whole, parts) || (err == nil) != (perr == nil) {
			t.Errorf("%x, %v in one piece, %x, %v in pieces of %d", whole, err, parts, perr, int(cut)+1)
		}
	})
}

// CFG A28a: a WebSocket ends its output with a close frame, and still takes the peer's data.
func TestCloseWriteOfAWebsocket(t *testing.T) {
	near, far := NewPipe()
	w, buf := NewWebsocket(near, nil), make([]byte, 64)
	err := CloseWrite(w)
	if err != nil {
		t.Fatal(err)
	}
	n, _ := far.Read(buf)
	if want := closeFrame(closeNormal); !bytes.Equal(buf[:n], want) {
		t.Errorf("the peer reads %x, want %x", buf[:n], want)
	}
	far.Write([]byte("\x82\x84\x00\x00\x00\x00late"))
	n, err = w.Read(buf)
	if string(buf[:n]) != "late" {
		t.Errorf("read %q, %v; want the peer's data", buf[:n], err)
	}
}
