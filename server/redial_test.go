package server

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestRedials(t *testing.T) {
	const never = time.Hour
	errTimeout := errors.New("timed out")
	for name, c := range map[string]struct {
		silentFor time.Duration // a request in this time gets no answer
		takes     time.Duration
		want      time.Duration
		err       error
	}{
		"answers":       {},
		"returns later": {silentFor: 33 * time.Second, want: 36 * time.Second},
		"is slow":       {takes: 10 * time.Second, want: 10 * time.Second},
		"stays away":    {silentFor: never, want: time.Minute, err: errTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				_, err := withRedials(t.Context(), func(ctx context.Context) (net.Conn, error) {
					takes := c.takes
					if time.Since(began) < c.silentFor {
						takes = never
					}
					select {
					case <-time.After(takes):
						nc, _ := net.Pipe()
						return nc, nil
					case <-time.After(time.Minute):
						return nil, errTimeout
					case <-ctx.Done():
						return nil, ctx.Err()
					}
				})
				if took := time.Since(began); took != c.want || !errors.Is(err, c.err) {
					t.Errorf("got %v after %v of simulated time, want %v after %v", err, took, c.err, c.want)
				}
			})
		})
	}
}

func TestRedialsCloseASecondConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		returns, peers := time.Now().Add(5*time.Second), make(chan net.Conn, 2)
		nc, err := withRedials(t.Context(), func(context.Context) (net.Conn, error) {
			time.Sleep(time.Until(returns))
			ours, theirs := net.Pipe()
			peers <- theirs
			return ours, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		nc.Close()
		for range 2 {
			if _, err := (<-peers).Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
				t.Errorf("the read returned %v, want EOF", err)
			}
		}
	})
}
