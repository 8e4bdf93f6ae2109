package broker

import "sync"

// States of conn.writeState. writerPending tells the active writer to check for more output before
// it goes idle.
const (
	writerIdle uint32 = iota
	writerActive
	writerPending
)

// markDirty gives the connection an output buffer and schedules it to be written when the broker's
// lock is released. Call it before generating frames.
func (c *conn) markDirty(k *core) {
	if !c.dirty && !c.writeFailed {
		c.dirty = true
		k.dirty = append(k.dirty, c)
		if c.e.Out == nil {
			c.e.Out = (*outputBuffers.Get().(*[]byte))[:0]
		}
	}
}

var outputBuffers = sync.Pool{New: func() any { b := make([]byte, 0, 32<<10); return &b }}

// takeOutput makes the caller the connection's writer and returns the pending output, which the
// caller must pass to write. If another goroutine is writing, it flags the output for that one and
// returns false; it then aborts the connection if the output exceeds maxPendingOutput, unless it is
// the router's. The caller holds the broker's lock.
func (c *conn) takeOutput() (out []byte, ok bool) {
	for !c.writeState.CompareAndSwap(writerIdle, writerActive) {
		if c.writeState.Load() == writerPending || c.writeState.CompareAndSwap(writerActive, writerPending) {
			if len(c.e.Out) > maxPendingOutput && !c.uplink {
				c.abort()
			}
			return nil, false
		}
	}
	c.writers.Add(1)
	if len(c.blockedLinks) > 0 {
		c.writeState.Store(writerPending)
	}
	c.e.Prepare()
	out = c.e.Out
	c.e.Out = nil
	c.lastWriteTick = c.b.core.ticks
	return out, true
}

// write sends out, which came from takeOutput, and then any output that was generated meanwhile. It
// does not block: if the socket is full, a new goroutine continues.
func (c *conn) write(out []byte) {
	for {
		buf, n, err := c.wire.tryWrite(out)
		if err == nil && n < len(buf) {
			go func() {
				_, err := c.wire.nc.Write(buf[n:])
				if next, ok := c.finishWrite(buf, err); ok {
					c.write(next)
				}
			}()
			return
		}
		var ok bool
		out, ok = c.finishWrite(buf, err)
		if !ok {
			return
		}
	}
}

// finishWrite recycles the written buffer and releases the writer role. If err, the result of the
// write, is not nil, it aborts the connection. Otherwise, if more output is pending or links are
// waiting for buffer space, it resumes them under the broker's lock and writes any output of other
// connections. If ok is true, the caller is the writer again and must write out.
func (c *conn) finishWrite(written []byte, err error) (out []byte, ok bool) {
	defer c.writers.Done()
	if cap(written) > 0 && cap(written) <= 1<<20 {
		outputBuffers.Put(&written)
	}
	if err != nil {
		c.abort() // the reader then cleans up
	} else if c.writeState.CompareAndSwap(writerActive, writerIdle) {
		return nil, false
	}
	k := c.b.lock()
	c.writeState.Store(writerIdle)
	if err != nil {
		c.writeFailed = true
		k.unlock()
		return nil, false
	}
	c.markDirty(k)
	for _, l := range c.blockedLinks {
		l.outputBlocked = false
		l.markReady(k)
	}
	c.blockedLinks = c.blockedLinks[:0]
	var few [4]pendingWrite
	for _, o := range k.unlockAndTakeOutput(few[:0]) {
		if o.conn == c {
			out, ok = o.data, true
		} else {
			o.conn.write(o.data)
		}
	}
	return out, ok
}
