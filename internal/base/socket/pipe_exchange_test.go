package socket

import (
	"bytes"
	"io"
	"math/rand/v2"
	"testing"
)

// The writer mixes exchanges with ordinary writes, and overwrites each buffer that it gets back. The reader
// takes only whole records.
func TestDataSurvivesExchangedBuffers(t *testing.T) {
	const record = 70_001
	a, b := NewPipe()
	AllowExchange(a)
	random := rand.New(rand.NewPCG(1, 1))
	want := make([]byte, 100*record)
	for i := range want {
		want[i] = byte(random.Uint32())
	}
	exchanges := 0
	go func() {
		defer a.Close()
		var buf []byte
		for rest := want; len(rest) > 0; {
			n := min(len(rest), []int{1, 5000, record, 5 * record}[random.IntN(4)])
			buf, rest = append(buf[:0], rest[:n]...), rest[n:]
			if empty, ok := (pipeSocket{a}).TryExchange(buf); ok {
				buf, exchanges = empty, exchanges+1
			} else {
				a.Write(buf)
			}
			clear(buf[:cap(buf)])
		}
	}()
	var got []byte
	err := ReadPolled(NewPolled(b), func(data []byte) (int, error) {
		whole := len(data) / record * record
		got = append(got, data[:whole]...)
		return whole, nil
	})
	if err != io.EOF || !bytes.Equal(got, want) || exchanges == 0 {
		t.Errorf("%d of %d bytes after %d exchanges, equal %v, error %v", len(got), len(want), exchanges, bytes.Equal(got, want), err)
	}
}

func TestOnlyAnEmptyOpenPipeExchanges(t *testing.T) {
	for name, prepare := range map[string]func(a, b *Pipe){
		"not allowed":   func(_, _ *Pipe) {},
		"unread data":   func(a, _ *Pipe) { AllowExchange(a); a.Write([]byte("x")) },
		"writer closed": func(a, _ *Pipe) { AllowExchange(a); a.Close() },
		"reader closed": func(a, b *Pipe) { AllowExchange(a); b.Close() },
	} {
		a, b := NewPipe()
		prepare(a, b)
		if _, ok := (pipeSocket{a}).TryExchange([]byte("y")); ok {
			t.Errorf("%s: the pipe has taken the buffer", name)
		}
	}
}
