package router

// This file connects package heads to a connection between routers (RT F90c).

import (
	"qdrouter/amqp"
	"qdrouter/router/internal/heads"
)

// agreesToShortHeads reports whether both routers shorten the heads of their frames. Compression
// includes that saving.
func (c *Conn) agreesToShortHeads(o *amqp.Open) bool {
	return c.opts.Role.OfRouters() && o.OfferedCapabilities.HasSymbol(heads.Capability) && !c.agreesToCompress(o)
}

// shorten returns the bytes to write for an output buffer. Only the goroutine that is writing may call
// it. Urgent frames stay plain, so that they can go between any two blocks.
func (lc *lockedConn) shorten(out []byte) []byte {
	if !lc.remote.Load().shortensHeads {
		return out
	}
	if lc.shortener == nil {
		lc.shortener = &heads.Encoder{}
	}
	size := len(out)
	out = lc.shortener.Shorten(out)
	lc.omitted = size - len(out)
	return out
}

// inputShortened implements Input for a router that shortens the heads of its frames.
func (c *Conn) inputShortened(buf []byte) (int, error) {
	if c.reader.expander == nil {
		c.reader.expander = &heads.Decoder{}
	}
	n, err := c.reader.expander.Input(buf, c.inputFrames)
	c.reader.notePartialFrame(len(buf)-n, n > 0)
	if err == heads.ErrBadBlock {
		c.reader.fail(heads.ErrBadBlock)
	}
	return n, err
}
