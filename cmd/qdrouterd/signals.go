package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

// handleSignals handles signals until ctx ends. SIGHUP calls reload. The first SIGTERM or SIGINT calls
// terminate. Every other signal calls cancel, even while a reload is blocked resolving host names.
// The returned channel reports whether the last of those signals was SIGINT (CFG A12).
func handleSignals(ctx context.Context, cancel, terminate, reload func()) (interrupted <-chan bool) {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGINT, syscall.SIGHUP)
	result := make(chan bool, 1)
	reloadPending := make(chan struct{}, 1) // SIGHUPs coalesce: one reload reads the latest file
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-reloadPending:
				reload()
			}
		}
	}()
	go func() {
		var last os.Signal
		defer func() { result <- last == syscall.SIGINT }()
		for {
			select {
			case <-ctx.Done():
				return
			case s := <-signals:
				if s != syscall.SIGHUP {
					if last == nil && s != syscall.SIGQUIT {
						go terminate() // it waits for the core
					} else {
						cancel()
					}
					last = s
					continue
				}
				select {
				case reloadPending <- struct{}{}:
				default:
				}
			}
		}
	}()
	return result
}
