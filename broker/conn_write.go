package broker

import "sync"

// States of conn.writeState. writerPending tells the active writer to check for more output before it goes idle.
const (
	turnFree uint32 = iota
	turnTaken
	turnMore
)

// markDirty gives the connection an output buffer and schedules it to be written when the broker's lock is released. Call it before
// generating frames.
func (c *conn) touch(k *core) {
	if !c.dirty && !c.broken {
		c.dirty = true
		k.dirty = append(k.dirty, c)
		if c.e.Out == nil {
			c.e.Out = (*buffers.Get().(*[]byte))[:0]
		}
	}
}

var buffers = sync.Pool{New: func() any { b := make([]byte, 0, 32<<10); return &b }}

// takeOutput makes the caller the connection's writer and returns the pending output. If another goroutine is writing, it flags the
// output for that one and returns false. The caller holds the broker's lock.
func (c *conn) take() (out []byte, ok bool) {
	for !c.turn.CompareAndSwap(turnFree, turnTaken) {
		if c.turn.Load() == turnMore || c.turn.CompareAndSwap(turnTaken, turnMore) {
			if len(c.e.Out) > outputMax {
				c.cut()
			}
			return nil, false
		}
	}
	c.writers.Add(1)
	if len(c.starved) > 0 {
		c.turn.Store(turnMore)
	}
	c.e.Prepare()
	out, c.e.Out = c.e.Out, nil
	c.said = c.b.core.ticks
	return out, true
}

// write sends out, which came from takeOutput, and then any output that was generated meanwhile. It does not block: if the socket
// is full, a new goroutine continues.
func (c *conn) write(out []byte) {
	for {
		n, err := 0, error(nil)
		if len(out) > 0 {
			n, err = c.wire.tryWrite(out)
		}
		if err == nil && n < len(out) {
			go func() {
				_, err := c.wire.nc.Write(out[n:])
				if next, ok := c.next(out, err); ok {
					c.write(next)
				}
			}()
			return
		}
		var ok bool
		if out, ok = c.next(out, err); !ok {
			return
		}
	}
}

// finishWrite recycles the written buffer and gives up the writer role. If more output is pending or links are waiting for buffer
// space, it resumes them and returns the next output, and the caller remains the writer.
func (c *conn) next(written []byte, err error) (out []byte, ok bool) {
	defer c.writers.Done()
	if cap(written) > 0 && cap(written) <= 1<<20 {
		buffers.Put(&written)
	}
	if err != nil {
		c.cut() // the reader then cleans up
	} else if c.turn.CompareAndSwap(turnTaken, turnFree) {
		return nil, false
	}
	k := c.b.lock()
	c.turn.Store(turnFree)
	if err != nil {
		c.broken = true
		k.unlock()
		return nil, false
	}
	c.touch(k)
	for _, l := range c.starved {
		l.starved = false
		l.want(k)
	}
	c.starved = c.starved[:0]
	var few [4]output
	for _, o := range k.release(few[:0]) {
		if o.conn == c {
			out, ok = o.octets, true
		} else {
			o.conn.write(o.octets)
		}
	}
	return out, ok
}
