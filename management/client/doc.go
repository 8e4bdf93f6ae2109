// Package client is a client library for the management protocol: it connects to
// a router, sends requests to a $management agent and waits for the replies
// (MG 2, MG 11).
//
//	Dial ──▶ Conn ── Open(address) ──▶ Agent ── Query, Read, Create … ──▶ reply
//
// A [Conn] is one AMQP connection, built on package amqp. An [Agent] represents one
// management agent, reached by a sender to its address and a dynamic receiver. A test
// can instead give [NewAgent] its own [Call], and needs no router.
//
// # Values
//
// Bodies consist of nil, bool, int64, uint64, float64, string, []any and [Map].
// Integers of every width arrive as int64, or as uint64 beyond its range.
// Symbols, characters, UUIDs and binaries arrive as strings, timestamps as
// milliseconds since the epoch.
//
// A Map keeps its entries in the order in which the router sent them, because the tools
// print them in that order, and is also sent in order. Replies are decoded lazily,
// which saves most of the work for a long table.
//
// # Errors
//
// Every error has a class, the exception name that 1.19's tools print before its text:
// see [Class]. Each step (connect and open, attach, send, wait for the reply) is
// limited by Options.Timeout and by the caller's context.
//
// # Concurrency
//
// Several goroutines may use one Conn at a time. Each Agent, Sender and Receiver serves
// one goroutine at a time. The timeout of a step starts again whenever an older step on
// the same Conn succeeds. A Receiver whose caller falls behind pauses all input, so it
// needs a Conn of its own.
package client
