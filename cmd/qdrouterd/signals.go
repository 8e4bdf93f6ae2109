package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"qdrouter/config"
	"qdrouter/internal/files/safefile"
	"qdrouter/logging"
	"qdrouter/server"
)

// rereadConfig is loadConfig for a running router. It refuses a named file that is not a regular one, because reading a pipe again
// could block.
func (c *command) rereadConfig() (cfg *config.Config, builtIn bool, err error) {
	if err := safefile.Check(c.config); c.configGiven && !c.dev && err != nil {
		return &config.Config{}, false, err
	}
	return c.loadConfig()
}

// reload handles SIGHUP: it reloads the configuration and then reopens the log files (CFG A27). An invalid or missing file changes
// nothing. In particular the built-in configuration, which admits any client, is only used by a router that started with it.
func (c *command) reload(srv *server.Server, logs *logging.Registry, startedBuiltIn bool) {
	cfg, builtIn, err := c.rereadConfig()
	if builtIn && !startedBuiltIn {
		err = fmt.Errorf("%s no longer exists", defaultConfig())
	}
	for _, w := range cfg.Warnings {
		level, _ := logging.ParseLevel(w.Level)
		logs.Log(w.Module, level, "%s", w)
	}
	if err == nil {
		err = srv.Reload(cfg)
	}
	if err != nil {
		for _, fault := range flattenErrors(err) {
			logs.Log(logging.Main, logging.Error, "Configuration not changed: %v", fault)
		}
	}
	if err := logs.Reopen(); err != nil {
		logs.Log(logging.Main, logging.Error, "Reopening log files: %v", err)
	}
}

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
