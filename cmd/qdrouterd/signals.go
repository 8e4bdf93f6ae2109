package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

// handleSignals handles signals until ctx ends. SIGHUP calls reload. The first SIGTERM calls terminate.
// Every other signal calls cancel, even while a reload is blocked resolving host names.
// The returned channel reports whether the signal was SIGINT (CFG A12).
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
		terminating := false
		for {
			select {
			case <-ctx.Done():
				result <- false
				return
			case s := <-signals:
				if s == syscall.SIGTERM && !terminating {
					terminating = true
					go terminate() // it waits for the core
					continue
				}
				if s != syscall.SIGHUP {
					result <- s == syscall.SIGINT
					cancel()
					return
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
