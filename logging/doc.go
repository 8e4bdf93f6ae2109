// Package logging writes the router's log: events of named modules, each with one of seven levels. Every module logs through a zap
// logger whose core writes the line format of CFG section 9.
//
//	2026-11-29 18:43:26.004412 +0000 SERVER (info) [C1] Connection Opened (server/listener.go:81)
//
// A Registry holds the modules. Each module has its own levels and output, and inherits unset settings from the module DEFAULT,
// including later changes to DEFAULT (CFG G1). The last 1000 logged events stay in memory, and every event is counted, logged or
// not (CFG G7).
//
// All methods may be called from any goroutine. Checking whether a level is enabled takes no lock.
package logging
