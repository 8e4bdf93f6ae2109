// Package servertest runs a router inside a Go test, as qdrouterd --dev does in a process of its own.
package servertest

import (
	"context"
	"sync"

	"qdrouter/config/devconfig"
	"qdrouter/internal/base/release"
	"qdrouter/server"
)

// Options are the settings of [Start]. The zero value selects a free port, and keeps messages in memory.
type Options struct {
	Port    int
	DataDir string // the directory in which queues are stored
}

// Start starts a router on 127.0.0.1, and returns its AMQP URL once it accepts connections. Every client has all rights, with any user
// and password or without a login. An address that starts with "topic." becomes a topic on first use, and any other a queue. The router
// logs warnings to standard error, and has no console.
//
// stop shuts the router down and waits for it. It may be called more than once. After an error, nothing is left running.
func Start(o Options) (url string, stop func(), err error) {
	cfg, err := devconfig.New(devconfig.Options{Port: o.Port, DataDir: o.DataDir})
	if err != nil {
		return "", nil, err
	}
	srv, err := server.New(cfg, server.Options{Version: release.Version, Development: true})
	if err != nil {
		return "", nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx) }()
	select {
	case err := <-done:
		cancel()
		return "", nil, err
	case <-srv.Ready():
	}
	stop = sync.OnceFunc(func() {
		cancel()
		<-done
	})
	return "amqp://" + srv.Addr(devconfig.Clients).String(), stop, nil
}
