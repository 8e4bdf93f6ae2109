package server

import (
	"context"
	"net"
	"time"
)

// redialInterval is the longest time without a new connection request to a host that does not answer. The kernel's own retries become
// half a minute apart, and a router that starts does not wait that long for its neighbours (QUEUE 2.7, 2.11).
const redialInterval = 4 * time.Second

// withRedials returns the result of dial. While that is pending, it calls dial again at every redialInterval and for that long, and returns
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
	redial := time.NewTicker(redialInterval)
	defer redial.Stop()
	for {
		select {
		case r := <-results:
			return r.nc, r.err
		case <-redial.C:
			go func() {
				brief, cancel := context.WithTimeout(ctx, redialInterval)
				defer cancel()
				if nc, err := dial(brief); err == nil {
					report(nc, nil)
				}
			}()
		}
	}
}
