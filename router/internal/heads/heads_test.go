package heads

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/router/internal/annotation"
)

// The tests in this file cover RT F90c.

// A message describes the one frame of a delivery between routers.
type message struct {
	handle, id          uint32
	tag, txn            string // the tag defaults to the id
	header, note, to    string // note is the value of a user's annotation
	body                string
	isLaterFrame, plain bool // plain omits the routers' annotations
}

func (m message) frame() []byte {
	t := amqp.Transfer{Handle: m.handle, More: true}
	if !m.isLaterFrame {
		t = amqp.Transfer{Handle: m.handle, DeliveryID: amqp.Some(m.id), DeliveryTag: binary.BigEndian.AppendUint64(nil, uint64(m.id)),
			MessageFormat: amqp.Some(uint32(0)), Settled: amqp.Some(false)}
	}
	if m.tag != "" {
		t.DeliveryTag = []byte(m.tag)
	}
	if m.txn != "" {
		t.State = amqp.AppendValue(nil, []byte(m.txn))
	}
	var payload []byte
	if m.header != "" {
		payload = amqp.AppendValue([]byte{0, 0x53, amqp.CodeHeader}, []any{m.header})
	}
	var notes annotation.Section
	if m.note != "" {
		notes.Parse(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x-secret"), Value: m.note}}), false)
	}
	if !m.plain {
		payload = notes.AppendAnnotated(payload, []byte(m.to), 0, "0/hub")
	}
	payload = amqp.AppendValue(append(payload, 0, 0x53, amqp.CodeData), []byte(m.body))
	return amqp.AppendTransferFrame(nil, 1, &t, payload)
}

const heartbeat = "\x00\x00\x00\x08\x02\x00\x00\x00"

// wholeFrames returns a consumer that takes the complete frames, as the engine does.
func wholeFrames(got *[]byte) func([]byte) (int, error) {
	return func(b []byte) (n int, err error) {
		for {
			h, ok, err := amqp.ParseFrameHeader(b[n:], 1<<20)
			if !ok || int(h.Size) > len(b)-n {
				*got = append(*got, b[:n]...)
				clear(b[:n]) // the router joins frames in place
				return n, err
			}
			n += int(h.Size)
		}
	}
}

func TestFramesSurviveAnyMixAndAnySplit(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	text := func(oneIn, size int) string {
		if random.IntN(oneIn) > 0 {
			return ""
		}
		return strings.Repeat(fmt.Sprint(random.IntN(70)), random.IntN(size))
	}
	var e Encoder
	var want, wire []byte
	for id := uint32(0); id < 70_000; {
		var p []byte
		links := []int{1, 3, 40, 400}[random.IntN(4)]
		for range random.IntN(1 << random.IntN(12)) {
			id++
			m := message{handle: uint32(random.IntN(links)), id: id, tag: text(9, 16), txn: text(20, 150), header: text(9, 3), note: text(9, 200),
				to: text(3, 2) + text(50, 200), body: text(1, 60) + text(100, 3000) + text(500, 20_000), isLaterFrame: random.IntN(30) == 0, plain: links == 3}
			if p = append(p, m.frame()...); random.IntN(10) == 0 {
				p = append(p, heartbeat...)
			}
		}
		want = append(append(want, p...), heartbeat...)
		wire = append(append(wire, e.Shorten(p)...), heartbeat...)
	}
	for _, maxRead := range []int{7, 9000, 1 << 20} {
		var d Decoder
		var got, unread []byte
		for from := bytes.NewBuffer(wire); from.Len() > 0; {
			unread = append(unread, from.Next(random.IntN(maxRead))...)
			n, err := d.Input(unread, wholeFrames(&got))
			if err != nil {
				t.Fatal(err)
			}
			unread = unread[n:]
		}
		if !bytes.Equal(got, want) || len(unread) > 0 {
			t.Errorf("reads of up to %d bytes: the frames have changed, and %d bytes are left", maxRead, len(unread))
		}
	}
}

func series(count int, of func(i uint32) message) (p []byte) {
	for i := range uint32(count) {
		p = append(p, of(1000+i).frame()...)
	}
	return p
}

func TestOverheadOfAMessage(t *testing.T) {
	const count = 2000
	body := strings.Repeat("x", 100)
	for name, c := range map[string]struct {
		of   func(i uint32) message
		most float64 // bytes beside the body section
	}{
		"one address":      {func(i uint32) message { return message{id: i, to: "orders", body: body} }, 6},
		"ten links":        {func(i uint32) message { return message{handle: i % 10, id: i, plain: true, body: body} }, 4.5},
		"forty addresses":  {func(i uint32) message { return message{id: i, to: fmt.Sprint("orders", i%40), body: body} }, 6.5},
		"ever new replies": {func(i uint32) message { return message{id: i, to: fmt.Sprint("temp.", i), body: body} }, 42},
		"a thousand links": {func(i uint32) message { return message{handle: i % 1000, id: i, plain: true, body: body} }, 36},
	} {
		size := len(new(Encoder).Shorten(series(count, c.of)))
		if overhead := float64(size)/count - 105; overhead > c.most {
			t.Errorf("%s: %.1f bytes, want at most %v", name, overhead, c.most)
		}
	}
}

// A guess must take the same number of bytes however much of a secret it has right.
func TestSizeTellsNothingAboutAnotherUsersMessage(t *testing.T) {
	for name, with := range map[string]func(text string, guesses uint32) message{
		"body":                  func(s string, _ uint32) message { return message{body: s} },
		"header":                func(s string, _ uint32) message { return message{header: s} },
		"annotation":            func(s string, _ uint32) message { return message{note: s} },
		"transaction":           func(s string, _ uint32) message { return message{txn: s} },
		"address":               func(s string, guesses uint32) message { return message{to: s + fmt.Sprint(guesses)} },
		"tag of another link":   func(s string, guesses uint32) message { return message{handle: 1 + guesses, tag: s, plain: true} },
		"middle of a long body": func(s string, _ uint32) message { return message{to: s, isLaterFrame: true} },
	} {
		var sizes []int
		for _, guess := range []string{"XXXXXXXX", "passXXXX", "passworX", "password"} {
			p := slices.Concat(message{}.frame(), with("password", 0).frame(), with(guess, 1).frame())
			sizes = append(sizes, len(new(Encoder).Shorten(p)))
		}
		if slices.Min(sizes) != slices.Max(sizes) {
			t.Errorf("%s: better guesses take %v bytes", name, sizes)
		}
	}
}

// On a slow link, a request must not wait for the bulk message that follows it.
func TestSmallMessageCanBeReadBeforeALargerOneHasArrived(t *testing.T) {
	request := message{body: "request"}.frame()
	wire := new(Encoder).Shorten(slices.Concat(request, message{id: 1, body: strings.Repeat("x", 1000)}.frame()))
	var got []byte
	if _, err := new(Decoder).Input(wire[:len(request)+20], wholeFrames(&got)); err != nil || !bytes.Equal(got, request) {
		t.Errorf("got %d bytes and the error %v, want the request's %d", len(got), err, len(request))
	}
}

func TestLargeMessagesAreNotCopied(t *testing.T) {
	p := slices.Concat(message{body: strings.Repeat("x", maxFrames)}.frame(), message{isLaterFrame: true}.frame(), []byte(heartbeat))
	want := slices.Clone(p)
	short := new(Encoder).Shorten(p)
	if &short[0] != &p[0] || !bytes.Equal(short, want) {
		t.Fatal("the frames have changed")
	}
	new(Decoder).Input(p, func(b []byte) (int, error) {
		if &b[0] != &p[0] || len(b) != len(p) {
			t.Error("the consumer has not got the input itself")
		}
		return len(b), nil
	})
}

func block(body ...byte) []byte {
	return append(binary.BigEndian.AppendUint16(nil, uint16(isBlock|len(body))), body...)
}

func TestBadBlocks(t *testing.T) {
	long := append([]byte{itemSet, maxSlot}, make([]byte, maxSlot)...)
	for name, b := range map[string][]byte{
		"no frame":                 block(),
		"a long body":              {0xff, 0xff},
		"too many bytes of frames": block(append(append(long, bytes.Repeat([]byte{itemStep}, maxFrames/maxSlot)...), itemLastLiteral, 0)...),
		"an unknown slot":          block(itemStep|3, itemLastLiteral, 0),
		"a change to no slot":      block(itemChange, 0, itemLastLiteral, 0),
		"a change beyond its slot": block(itemSet, 1, 7, itemChange, 1, 1, 1, itemLastLiteral, 0),
		"too many changes":         block(append(append([]byte{itemSet, 1, 7, itemChange, maxChanges + 1}, make([]byte, 2*maxChanges+2)...), itemLastLiteral, 0)...),
		"truncated changes":        block(itemSet, 1, 7, itemChange, 1, 0),
		"a truncated slot":         block(itemSet, 2, 7),
		"a truncated literal":      block(itemLastLiteral, 2, 7),
		"a huge literal":           block(append([]byte{itemLastLiteral}, binary.AppendUvarint(nil, 1<<63)...)...),
		"an unfinished frame":      block(itemLiteral, 1, 7),
		"an unknown item":          block(itemLiteral|2, 0, itemLastLiteral, 0),
	} {
		var got []byte
		if _, err := new(Decoder).Input(append([]byte(heartbeat), b...), wholeFrames(&got)); err != ErrBadBlock || string(got) != heartbeat {
			t.Errorf("%s: got %v after the frames %x, want %v after the heartbeat", name, err, got, ErrBadBlock)
		}
	}
}

func FuzzInput(f *testing.F) {
	f.Add(new(Encoder).Shorten(series(3, func(i uint32) message { return message{id: i, to: "orders", note: "n"} })))
	f.Fuzz(func(t *testing.T, b []byte) {
		n, _ := new(Decoder).Input(b, func(frames []byte) (int, error) {
			if len(frames) > max(len(b), maxJoined+maxCopied+maxFrames) {
				t.Fatalf("%d bytes have become %d at once", len(b), len(frames))
			}
			return len(frames), nil
		})
		if n > len(b) {
			t.Fatalf("%d of %d bytes are used", n, len(b))
		}
	})
}

// A routed link carries a user's bytes where the encoder expects the routers' annotations.
func FuzzRoundTrip(f *testing.F) {
	f.Add(message{to: "orders"}.frame()[amqp.FrameHeaderSize:], message{id: 1, to: "orders", note: "n"}.frame()[amqp.FrameHeaderSize:])
	f.Fuzz(func(t *testing.T, first, second []byte) {
		var want, got []byte
		for _, body := range [][]byte{first, second, first, first, second} {
			want = append(append(binary.BigEndian.AppendUint32(want, uint32(amqp.FrameHeaderSize+len(body))), 2, 0, 0, 0), body...)
		}
		if _, err := new(Decoder).Input(new(Encoder).Shorten(slices.Clone(want)), wholeFrames(&got)); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("the frames have changed; the error is %v", err)
		}
	})
}

func BenchmarkRoundTrip(b *testing.B) {
	const count = 500
	frames := series(count, func(i uint32) message { return message{id: i, to: "orders", body: strings.Repeat("x", 100)} })
	var e Encoder
	var d Decoder
	var p []byte
	for b.Loop() {
		p = e.Shorten(append(p[:0], frames...))
		d.Input(p, func(b []byte) (int, error) { return len(b), nil })
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*count), "ns/message")
}
