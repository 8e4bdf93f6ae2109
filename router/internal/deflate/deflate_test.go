package deflate

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
)

// A fullSink often takes only a part of a TryWrite.
type fullSink struct {
	bytes.Buffer
	random *rand.Rand
}

func (s *fullSink) TryWrite(p []byte) (int, error) {
	return s.Write(p[:min(len(p), s.random.IntN(2*len(p)))])
}

func TestDataSurvivesShortWritesAndReads(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	sink := &fullSink{random: random}
	w := NewWriter(sink)
	var want, got, unread []byte
	for range 300 {
		p, symbols := make([]byte, []int{8, 3000, 200, maxBlock, maxBlock + 1, 50_000}[random.IntN(6)]), 1<<random.IntN(9)
		for i := range p {
			p[i] = byte(random.IntN(symbols))
		}
		binary.BigEndian.PutUint32(p, uint32(len(p)))
		p = bytes.Repeat(p, 1+random.IntN(3))
		n, _ := w.TryWrite(p)
		w.Write(p[n:])
		want = append(want, p...)
	}
	if saved := w.TakeSaved(); saved <= 0 || saved != len(want)-sink.Len() {
		t.Errorf("%d bytes became %d, and %d count as saved", len(want), sink.Len(), saved)
	}
	var r Reader
	for sink.Len() > 0 {
		unread = append(unread, sink.Next(random.IntN(9000))...)
		n, err := r.Input(unread, func(b []byte) (int, error) {
			whole := len(b) / 777 * 777
			got = append(got, b[:whole]...)
			clear(b[:whole]) // the router joins frames in place
			return whole, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		unread = unread[n:]
	}
	if !bytes.Equal(append(got, r.rest...), want) {
		t.Error("the data has changed")
	}
	if cap(w.history)+cap(r.history) > 2*historySize {
		t.Errorf("the histories have %d and %d bytes", cap(w.history), cap(r.history))
	}
}

// A blockSink records the writes, each of which is one block. While isFull, it takes nothing at once.
type blockSink struct {
	blocks [][]byte
	isFull bool
}

func (s *blockSink) Write(p []byte) (int, error) {
	s.blocks = append(s.blocks, bytes.Clone(p))
	return len(p), nil
}

func (s *blockSink) TryWrite(p []byte) (int, error) {
	if s.isFull {
		return 0, nil
	}
	return s.Write(p)
}

// RT F90b. Only a flood on a network that keeps up gets large blocks.
func TestSizeOfBlocks(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	sink := &blockSink{}
	w := NewWriter(sink)
	var want, got []byte
	for _, c := range []struct {
		name           string
		at             time.Duration
		isFull         bool
		frames, blocks int
	}{
		{"a burst", 0, false, 3840, 240},
		{"another burst, later", time.Second, false, 3840, 240},
		{"a flood begins", time.Second, false, 640, 40},
		{"a flood", time.Second, false, 64, 1},
		{"a lone message", time.Second, false, 1, 1},
		{"the flood has ended", 2 * time.Second, false, 64, 4},
		{"another flood begins", 2 * time.Second, false, 4096, 256},
		{"the network fills", 2 * time.Second, true, 64, 1},
		{"a slow network", 2 * time.Second, true, 64, 4},
	} {
		w.SetTime(int64(c.at))
		p := make([]byte, 256*c.frames)
		for i := range p {
			p[i] = byte(random.IntN(64))
		}
		for i := range c.frames {
			binary.BigEndian.PutUint32(p[256*i:], 256)
		}
		sink.isFull, want = c.isFull, append(want, p...)
		before := len(sink.blocks)
		n, _ := w.TryWrite(p)
		if w.Write(p[n:]); len(sink.blocks)-before != c.blocks {
			t.Errorf("%s: %d blocks, want %d", c.name, len(sink.blocks)-before, c.blocks)
		}
	}
	_, err := new(Reader).Input(bytes.Join(sink.blocks, nil), func(b []byte) (int, error) {
		got = append(got, b...)
		return len(b), nil
	})
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("the data has changed; the error is %v", err)
	}
}

func blockOf(w *Writer, data string) []byte {
	return w.encode(thorough.compressors.New().(*compressor), []byte(data))
}

func TestBadBlocks(t *testing.T) {
	const text = "a text that only the sender's history has"
	resized := func(by int) []byte {
		b := blockOf(&Writer{}, strings.Repeat("x", 100))
		b[1] += byte(by)
		return append(b, 0)[:len(b)+by]
	}
	for name, block := range map[string][]byte{
		"one byte too many": blockOf(&Writer{}, strings.Repeat("x", maxBlock+1)),
		"megabytes":         blockOf(&Writer{}, strings.Repeat("x", 4<<20)),
		"a plain frame":     {0, 0, 0, 8, 2, 0, 0, 0},
		"no data":           {0xc0, 1, 3, 0},
		"truncated":         resized(-2),
		"trailing byte":     resized(1),
		"unknown history":   blockOf(&Writer{history: history(text + text)}, text),
	} {
		_, err := new(Reader).Input(block, func(b []byte) (int, error) { return len(b), nil })
		if err != ErrBadBlock {
			t.Errorf("%s: got %v, want %v", name, err, ErrBadBlock)
		}
	}
}

func FuzzInput(f *testing.F) {
	const heartbeat = "\x00\x00\x00\x08\x02\x00\x00\x00"
	f.Add(append([]byte(heartbeat), blockOf(&Writer{}, strings.Repeat(heartbeat, 50))...))
	f.Fuzz(func(t *testing.T, b []byte) {
		new(Reader).Input(b[amqp.PlainPrefix(b):], func(data []byte) (int, error) {
			if len(data) > maxBlock {
				t.Fatalf("a block has %d bytes", len(data))
			}
			return len(data), nil
		})
	})
}
