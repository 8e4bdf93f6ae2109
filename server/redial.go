package server

import (
	"context"
	"net"
	"time"

	"qdrouter/internal/timing"
)

// withRedials returns the result of dial. While that is pending, it calls dial again at every timing.RedialInterval and for that long, and returns
// the first connection that any call makes.
func withRedials(ctx context.Context, dial func(context.Context) (net.Conn, error)) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		nc  net.Conn
		err error
	}
	results, returned := make(chan result), make(chan struct{})
	defer close(returned)
	report := func(nc net.Conn, err error) {
		select {
		case results <- result{nc, err}:
		case <-returned:
			if err == nil {
				nc.Close()
			}
		}
	}
	go func() { report(dial(ctx)) }()
	redial := time.NewTicker(timing.RedialInterval)
	defer redial.Stop()
	for {
		select {
		case r := <-results:
			return r.nc, r.err
		case <-redial.C:
			go func() {
				brief, cancel := context.WithTimeout(ctx, timing.RedialInterval)
				defer cancel()
				if nc, err := dial(brief); err == nil {
					report(nc, nil)
				}
			}()
		}
	}
}
