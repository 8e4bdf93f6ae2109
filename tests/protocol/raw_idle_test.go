package protocol

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/router"
)

// The tests of this file use a fake clock and in-memory connections, so times are exact and no test really waits.

// inBubble runs a subtest in a synctest bubble, with a fake clock.
func inBubble(t *testing.T, name string, test func(t *testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

func withIdle(d time.Duration) func(*rawConfig) {
	return withConn(func(o *router.ConnOptions) { o.IdleTimeout = d })
}

// checkElapsed checks that want has elapsed since start, within the timers' resolution.
func checkElapsed(t *testing.T, start time.Time, want time.Duration) {
	t.Helper()
	if took := time.Since(start); took < want || took > want+5*time.Millisecond {
		t.Errorf("after %v, want %v", took, want)
	}
}

const idleExpired = "local-idle-timeout expired"

func TestL10IdleTimeout(t *testing.T) {
	for idle, told := range map[time.Duration]amqp.Opt[uint32]{
		16 * time.Second: amqp.Some(uint32(8000)),
		5 * time.Second:  amqp.Some(uint32(2500)),
		0:                {},
	} {
		inBubble(t, fmt.Sprint("announced ", idle), func(t *testing.T) {
			r := startRouter(t, withIdle(idle))
			p := r.pipe(t)
			if o := p.Open(); o.IdleTimeout != told {
				t.Errorf("idle-time-out %v, want %v", o.IdleTimeout, told)
			}
			if idle == 0 {
				time.Sleep(24 * time.Hour)
				p.Begin(0)
			}
			p.Close()
			r.awaitCounts(t, r.empty)
		})
	}
	inBubble(t, "silence", func(t *testing.T) {
		r := startRouter(t, withIdle(4*time.Second))
		p := r.pipe(t)
		p.Open()
		start := time.Now()
		p.ExpectClose("amqp:resource-limit-exceeded", idleExpired)
		checkElapsed(t, start, 4*time.Second)
		r.log.wait(t, "SERVER (info) [C1] Connection from", "failed: amqp:resource-limit-exceeded "+idleExpired)
		r.awaitCounts(t, r.empty)
		synctest.Wait()
		if lines, _ := r.log.matching("failed"); len(lines) != 1 {
			t.Errorf("log lines: %q, want one", lines)
		}
	})
	inBubble(t, "silence after links and messages", func(t *testing.T) {
		r := startRouter(t, withIdle(4*time.Second))
		p := r.pipe(t)
		p.Open()
		p.Begin(0)
		in := p.Receiver("q", 10)
		l := p.Sender("q")
		l.AwaitCredit(250)
		l.Send(rawpeer.Message("x"), true)
		in.Receive()
		r.flush(t, p)
		start := time.Now()
		p.ExpectClose("amqp:resource-limit-exceeded", idleExpired)
		checkElapsed(t, start, 4*time.Second)
		r.awaitCounts(t, r.empty)
	})
	inBubble(t, "a peer that does not read", func(t *testing.T) {
		r := startRouter(t, withIdle(4*time.Second))
		p := r.pipe(t)
		p.Open()
		r.awaitCounts(t, r.empty) // the close is never read
	})
	inBubble(t, "a peer that does not read, and is owed", func(t *testing.T) {
		r := startRouter(t, withIdle(4*time.Second))
		p := r.pipe(t)
		p.Open()
		p.Send(0, &amqp.Begin{})
		r.awaitCounts(t, r.empty)
	})
	inBubble(t, "empty frames keep it alive", func(t *testing.T) {
		r := startRouter(t, withIdle(4*time.Second))
		p := r.pipe(t)
		p.Open()
		for range 100 {
			time.Sleep(3900 * time.Millisecond)
			p.Write(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, nil))
		}
		p.Begin(0)
		start := time.Now()
		p.ExpectClose("amqp:resource-limit-exceeded", idleExpired)
		checkElapsed(t, start, 4*time.Second)
	})
}

// CFG L11: the timer starts with the AMQP header.
func TestL11IdleBeforeOpen(t *testing.T) {
	inBubble(t, "header only", func(t *testing.T) {
		r := startRouter(t, withIdle(4*time.Second))
		p := r.pipe(t)
		time.Sleep(30 * time.Second)
		p.Write(amqp.HeaderAMQP[:])
		start := time.Now()
		want := append(amqp.HeaderAMQP[:], frame(0, &amqp.Open{})...)
		want = append(want, frame(0, &amqp.Close{Error: &amqp.Error{Condition: "amqp:resource-limit-exceeded", Description: idleExpired}})...)
		expectOnly(p, want)
		checkElapsed(t, start, 4*time.Second)
		r.awaitCounts(t, r.empty)
	})
	inBubble(t, "within SASL", func(t *testing.T) {
		r := startRouter(t, withIdle(4*time.Second))
		p := r.pipe(t)
		p.Timeout = time.Hour
		p.Write(amqp.HeaderSASL[:])
		start := time.Now()
		p.ExpectHeader(amqp.HeaderSASL)
		readUntilEOF(p)
		checkElapsed(t, start, time.Minute) // the handshake timeout
		r.awaitCounts(t, r.empty)
	})
}

// CFG L13, R1: a connection that never sends an open is closed silently when the handshake timeout expires.
func TestL13HandshakeTimeout(t *testing.T) {
	const limit = 7 * time.Second
	sasl := append(amqp.HeaderSASL[:], amqp.AppendFrame(nil, amqp.FrameSASL, 0, &amqp.SASLMechanisms{Mechanisms: []amqp.Symbol{"ANONYMOUS"}})...)
	tests := []struct {
		name  string
		input []byte
		got   []byte
	}{
		{"silence", nil, nil},
		{"part of a header", []byte("AMQP\x00\x01"), nil},
		{"SASL header", amqp.HeaderSASL[:], sasl},
		{"half a SASL frame", append(amqp.HeaderSASL[:], 0, 0, 0, 20, 2), sasl},
		{"AMQP header", amqp.HeaderAMQP[:], amqp.HeaderAMQP[:]},
		{"half an open", append(amqp.HeaderAMQP[:], 0, 0, 0, 20, 2), amqp.HeaderAMQP[:]},
	}
	for _, tt := range tests {
		inBubble(t, tt.name, func(t *testing.T) {
			r := startRouter(t, func(c *rawConfig) { c.limit = limit })
			p := r.pipe(t)
			start := time.Now()
			if tt.input != nil {
				go func() { _, _ = p.Conn.Write(tt.input) }() // the write may block until the reply is read
			}
			expectOnly(p, tt.got)
			checkElapsed(t, start, limit)
			r.log.wait(t, "ERROR (error) Run Time: Timeout waiting for initial handshake")
			r.awaitCounts(t, r.empty)
		})
	}
	inBubble(t, "an open in time", func(t *testing.T) {
		r := startRouter(t, func(c *rawConfig) { c.limit = limit })
		p := r.pipe(t)
		time.Sleep(limit - time.Second)
		p.Open()
		time.Sleep(time.Hour)
		p.Begin(0)
		p.Close()
	})
}

// CFG L12: empty frames for a peer with an idle time-out.
func TestL12Heartbeats(t *testing.T) {
	open := func(t *testing.T, ms uint32) *rawpeer.Peer {
		r := startRouter(t)
		p := r.pipe(t)
		p.OpenWith(&amqp.Open{ContainerID: "raw", IdleTimeout: amqp.Some(ms)})
		return p
	}
	// beat reads until the next empty frame.
	beat := func(t *testing.T, p *rawpeer.Peer) {
		t.Helper()
		f, err := p.Read(time.Now().Add(time.Hour))
		if err != nil || f.Body != nil {
			t.Fatalf("%s, %v, want an empty frame", f, err)
		}
	}
	for ms, every := range map[uint32]time.Duration{
		10_000: 5 * time.Second,
		1000:   500 * time.Millisecond,
		41:     20500 * time.Microsecond,
		40:     20 * time.Millisecond,
		39:     20 * time.Millisecond,
		1:      20 * time.Millisecond,
	} {
		inBubble(t, fmt.Sprint(ms, " ms"), func(t *testing.T) {
			p := open(t, ms)
			for range 20 {
				start := time.Now()
				beat(t, p)
				if took := time.Since(start); took < every-time.Millisecond || took > every+2*time.Millisecond {
					t.Errorf("an empty frame after %v, want %v", took, every)
				}
			}
		})
	}
	inBubble(t, "other frames count", func(t *testing.T) {
		p := open(t, 1000)
		for range 20 {
			time.Sleep(400 * time.Millisecond)
			p.Barrier()
		}
		if p.Heartbeats != 0 {
			t.Errorf("%d empty frames besides others every 400 ms", p.Heartbeats)
		}
		start := time.Now()
		beat(t, p)
		checkElapsed(t, start, 500*time.Millisecond)
	})
	for _, told := range []amqp.Opt[uint32]{{}, amqp.Some(uint32(0))} {
		inBubble(t, fmt.Sprint("none for ", told), func(t *testing.T) {
			r := startRouter(t)
			p := r.pipe(t)
			p.OpenWith(&amqp.Open{ContainerID: "raw", IdleTimeout: told})
			if f, err := p.Read(time.Now().Add(24 * time.Hour)); !rawpeer.IsTimeout(err) {
				t.Errorf("%s, %v, want silence", f, err)
			}
		})
	}
	inBubble(t, "both ways at once", func(t *testing.T) {
		r := startRouter(t, withIdle(2*time.Second))
		p := r.pipe(t)
		p.OpenWith(&amqp.Open{ContainerID: "raw", IdleTimeout: amqp.Some(uint32(2000))})
		for range 50 {
			beat(t, p)
			p.Write(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, nil))
		}
	})
}

// CFG R33: any bytes count as activity, even partial frames. But a frame must be complete within ten times the idle timeout.
func TestR33HalfAFrame(t *testing.T) {
	begin := frame(0, &amqp.Begin{Properties: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("pad"), Value: string(bytes.Repeat([]byte("x"), 100))}})})
	inBubble(t, "silence after half", func(t *testing.T) {
		r := startRouter(t, withIdle(4*time.Second))
		p := r.pipe(t)
		p.Open()
		p.Write(begin[:50])
		start := time.Now()
		p.ExpectClose("amqp:resource-limit-exceeded", idleExpired)
		checkElapsed(t, start, 4*time.Second)
		r.awaitCounts(t, r.empty)
	})
	inBubble(t, "a slow frame", func(t *testing.T) {
		r := startRouter(t, withIdle(4*time.Second))
		p := r.pipe(t)
		p.Open()
		for _, piece := range rawpeer.Split(begin, 16) {
			time.Sleep(3 * time.Second)
			p.Write(piece)
		}
		rawpeer.Take[*amqp.Begin](p)
		r.awaitCounts(t, r.empty.plus(1, 0, 0))
	})
	inBubble(t, "a trickle", func(t *testing.T) {
		r := startRouter(t, withIdle(4*time.Second))
		p := r.pipe(t)
		p.Open()
		start := time.Now()
		stop := make(chan struct{})
		defer close(stop)
		_ = p.Conn.SetWriteDeadline(time.Time{})
		go func() {
			for i := range begin {
				if _, err := p.Conn.Write(begin[i : i+1]); err != nil {
					return
				}
				select {
				case <-time.After(time.Second):
				case <-stop:
					return
				}
			}
		}()
		p.Timeout = time.Hour
		p.ExpectClose("amqp:resource-limit-exceeded", "")
		checkElapsed(t, start, 40*time.Second)
		r.awaitCounts(t, r.empty)
	})
	inBubble(t, "a trickle of whole frames", func(t *testing.T) {
		r := startRouter(t, withIdle(4*time.Second))
		p := r.pipe(t)
		p.Open()
		empty := amqp.AppendFrame(nil, amqp.FrameAMQP, 0, nil)
		// Each write ends one frame and begins the next.
		p.Write(empty[:3])
		for range 200 {
			time.Sleep(time.Second)
			p.Write(empty[3:], empty[:3])
		}
		p.Write(empty[3:])
		p.Begin(0)
	})
}
