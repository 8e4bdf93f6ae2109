package router

// This file connects package deflate to a connection between routers (RT F90b).

import (
	"qdrouter/amqp"
	"qdrouter/router/internal/deflate"
)

var compressingCapabilities, routerCapabilitiesWithDeflate = withDeflate(openCapabilities), withDeflate(routerCapabilities)

func withDeflate(capabilities amqp.Raw) amqp.Raw {
	return amqp.AppendValue(nil, append(capabilities.Symbols(), deflate.Capability))
}

func desiredCapabilities(o *ConnOptions) amqp.Raw {
	if o.Compress {
		return compressingCapabilities
	}
	return openCapabilities
}

// agreesToCompress reports whether the peer's open switches compression on.
func (c *Conn) agreesToCompress(o *amqp.Open) bool {
	return c.opts.Role.OfRouters() && !c.opts.RefuseCompression && o.OfferedCapabilities.HasSymbol(deflate.Capability) &&
		(c.opts.Compress || o.DesiredCapabilities.HasSymbol(deflate.Capability))
}

// compression returns the connection's compression state, as management shows it in
// ConnectionTraffic.Compression.
func (c *Conn) compression() string {
	switch {
	case c.remote.Load().compresses:
		return "deflate"
	case c.opts.Compress && c.hasOpened():
		return "unsupported"
	}
	return "none"
}

// nextSink returns the writer for the next output buffer: the compressor or the socket. The first
// buffer after compression is agreed is not compressed, because it may contain the router's open.
func (lc *lockedConn) nextSink(now int64) deflate.Sink {
	if lc.deflater != nil {
		lc.deflater.SetTime(now)
		return lc.deflater
	}
	if lc.remote.Load().compresses {
		lc.deflater = deflate.NewWriter(lc.wire)
	}
	return lc.wire
}

// wireSize returns how many bytes the network carries for the write that has just ended.
func (lc *lockedConn) wireSize(written int) int {
	if lc.deflater == nil {
		return written
	}
	saved := min(lc.deflater.TakeSaved(), written) // the saving includes urgent frames, and written does not
	lc.bytesSaved.Add(int64(saved))
	return written - saved
}

// inputFromRouter implements Input for a peer router, which may switch from plain frames to
// compressed blocks, or shorten its frames. A shortened frame never shares a read with the peer's open,
// because it is a transfer, which needs credit that is granted after the open.
func (c *Conn) inputFromRouter(buf []byte) (int, error) {
	if c.reader.inflater != nil {
		return c.inputBlocks(buf)
	}
	if c.remote.Load().shortensHeads {
		return c.inputShortened(buf)
	}
	if c.hasOpened() && !c.remote.Load().compresses {
		return c.inputFrames(buf)
	}
	plain := amqp.PlainPrefix(buf)
	n, err := c.inputFrames(buf[:plain])
	if err != nil || plain == len(buf) {
		return n, err
	}
	input := c.inputFrames // without an agreement, a compressed block fails as an invalid frame
	if c.remote.Load().compresses {
		c.reader.inflater = &deflate.Reader{}
		input = c.inputBlocks
	}
	more, err := input(buf[n:])
	return n + more, err
}

func (c *Conn) inputBlocks(buf []byte) (int, error) {
	decoded := 0
	n, err := c.reader.inflater.Input(buf, func(frames []byte) (int, error) {
		c.Begin()
		if len(frames) > emptyFrameSize { // a frame may span blocks
			c.lastNonEmptyRead.Store(c.reader.b.now)
		}
		used, err := c.inputFrames(frames)
		decoded += used
		return used, err
	})
	c.bytesSaved.Add(int64(decoded - n))
	c.reader.notePartialFrame(len(buf)-n+c.reader.inflater.Held(), false)
	if err == deflate.ErrBadBlock {
		c.reader.fail(deflate.ErrBadBlock)
	}
	return n, err
}
