// Package amqp implements AMQP 1.0 for either end of a connection: the type system and its wire encoding, the performatives, the
// SASL frames, the sections of a message, and the protocol engine for connections, sessions, links and deliveries. It has no
// sockets, clocks, goroutines or locks.
//
// # The codec
//
// A frame is laid out as
//
//	 0        4      5      6         8          4*doff             size
//	+--------+------+------+---------+----------+------------------+
//	|  size  | doff | type | channel | extended | body             |
//	+--------+------+------+---------+----------+------------------+
//
// (AMQP 1.0 part 2 §2.3.1). Its body is one performative, followed by the payload in the case of a transfer. Encoders append to a
// slice and return it. Decoders return the value, the number of octets consumed, and an error. Except for [ErrNeedMore], the error
// is an [*Error] that can be sent to the peer unchanged. A Decode method that fails leaves its receiver in an unspecified state.
//
// Decoded values of type []byte or [Raw] share memory with the input and are valid while the input is unchanged. Strings and
// symbols are copies, and so is everything that [DecodeValue], [Raw.Value] and [DecodeMessage] return.
//
// A Raw holds one value in its encoded form. Every Raw from a decoder has been validated structurally: all lengths and counts fit,
// all constructors are known, and nesting is at most [MaxDepth]. Its type has also been checked where the standard specifies one.
//
// # Limits
//
// No length or count from the peer sizes an allocation before it is compared with the available input (CFG R40). Values nested
// deeper than MaxDepth are refused. An array of zero-width elements (null, true, list0, ...) may have 16 of them, because the input
// length does not bound their count. Decoding allocates at most a constant multiple of the length of the input.
//
// # Leniency
//
// Decoders do not check that text is UTF-8, that symbols are ASCII, or that map keys are unique. A boolean octet other than 0 is
// true. The router forwards such values unchanged.
package amqp
