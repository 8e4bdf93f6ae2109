// Package feed is the client's side of a tap (MG 4.15). It keeps a tap at each router of a network,
// takes their lines, and joins the two halves of a message that has crossed routers.
package feed

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"qdrouter/internal/tap"
	"qdrouter/management/client"
)

// A Network has the routers that a feed follows.
type Network interface {
	// Routers returns for each known router why it cannot be tapped, or nil. The calls do not overlap.
	Routers(ctx context.Context) (map[string]error, error)
	// Open returns a new client of a listed router's agent. Any goroutine may call it.
	Open(ctx context.Context, router string) (*client.Agent, error)
}

// A Gap says why lines from a router are missing.
type Gap struct {
	Router  string
	Skipped uint64 // the number of messages without a line; 0 if that is unknown
	Reason  string
}

// A Coverage says which routers are tapped.
type Coverage struct {
	Tapped   []string         // sorted
	Untapped map[string]error // the other routers, with the reasons
}

// An Update is what a feed has learnt since the previous update.
type Update struct {
	Lines    []tap.Line // oldest first
	Gaps     []Gap
	Coverage *Coverage // nil if it has not changed
	Err      error     // why the latest search for routers has failed, or nil
}

// A Feed follows one selection at the routers of a network, as they come and go.
type Feed struct {
	network Network
	what    tap.Selection
	name    string
	began   time.Time
	slots   chan struct{} // limits the routers at which a tap is being opened or deleted
	stop    context.CancelFunc
	running sync.WaitGroup

	mu        sync.Mutex // guards the rest, and the routers' state
	routers   map[string]*router
	reported  Coverage
	searchErr error
	joiner    joiner
	gaps      []Gap
}

const (
	minInterval = 250 * time.Millisecond
	// requestsPerSecond bounds the requests to all routers together, as far as the lease allows.
	requestsPerSecond = 200
	// pollsPerSearch is the number of intervals between two searches for routers.
	pollsPerSearch = 8
	maxConcurrent  = 100
	closeTimeout   = 2 * time.Second
)

// The reasons why a router is not tapped that do not come from the router itself.
var (
	ErrUnsupported = errors.New("it runs Qpid Dispatch, which has no taps")
	ErrRestricted  = errors.New("policy restricts it, and a tap would tell it the address and your user name. To tap it, select it with qdstat --edge-router")
	errGone        = errors.New("it is no longer reachable")
)

// Open starts a feed, and returns it with the routers that it has tapped. The feed ends with ctx, but
// the caller must still close it, unless there is an error.
func Open(ctx context.Context, network Network, what tap.Selection) (*Feed, Coverage, error) {
	f := &Feed{network: network, what: what, name: "tap." + rand.Text(), began: time.Now(), slots: make(chan struct{}, maxConcurrent), routers: map[string]*router{}}
	ctx, f.stop = context.WithCancel(ctx)
	var opening sync.WaitGroup
	if err := f.search(ctx, &opening); err != nil {
		f.stop()
		return nil, Coverage{}, err
	}
	opening.Wait()
	f.running.Go(func() {
		for f.pause(ctx, pollsPerSearch) {
			_ = f.search(ctx, new(sync.WaitGroup)) // the next update has the error
		}
	})
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reported = f.coverage()
	return f, f.reported, nil
}

// search lists the network's routers. It starts to follow those that can be tapped, and stops following
// the others. opening counts the routers whose first attempt has not ended.
func (f *Feed) search(ctx context.Context, opening *sync.WaitGroup) error {
	listed, err := f.network.Routers(ctx)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.searchErr = err; err != nil {
		return err
	}
	for id := range listed {
		if f.routers[id] == nil {
			f.routers[id] = &router{id: id}
		}
	}
	for id, r := range f.routers {
		obstacle, isListed := listed[id]
		if !isListed {
			obstacle = errGone
		}
		switch {
		case obstacle != nil:
			r.abandon(obstacle)
		case r.cancel == nil && !r.hasRefused:
			var following context.Context
			following, r.cancel = context.WithCancel(ctx)
			opening.Add(1)
			f.running.Go(func() { f.follow(ctx, following, r, sync.OnceFunc(opening.Done)) })
		}
	}
	return nil
}

// pause waits until the end of a period of some intervals, and reports whether ctx is still valid. All routers
// are thus asked at the same moments, which keeps their lines in order.
func (f *Feed) pause(ctx context.Context, intervals time.Duration) bool {
	period := intervals * f.Interval()
	select {
	case <-ctx.Done():
	case <-time.After(period - time.Since(f.began)%period):
	}
	return ctx.Err() == nil
}

// Interval returns how often the feed asks each router, and so how often Next is worth calling.
func (f *Feed) Interval() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return min(max(minInterval, time.Duration(len(f.routers))*time.Second/requestsPerSecond), tap.Lease/3)
}

// coverage omits a new router until the first attempt to tap it has ended. The caller holds f.mu.
func (f *Feed) coverage() Coverage {
	c := Coverage{Untapped: map[string]error{}}
	for id, r := range f.routers {
		if r.isTapped {
			c.Tapped = append(c.Tapped, id)
		} else if r.obstacle != nil {
			c.Untapped[id] = r.obstacle
		}
	}
	slices.Sort(c.Tapped)
	return c
}

func (c Coverage) equal(other Coverage) bool {
	return slices.Equal(c.Tapped, other.Tapped) && maps.EqualFunc(c.Untapped, other.Untapped, func(a, b error) bool { return a.Error() == b.Error() })
}

// noteGap adds g to the gaps of the next update, merged with an earlier one of its kind. The caller
// holds f.mu.
func (f *Feed) noteGap(g Gap) {
	for i := range f.gaps {
		if known := &f.gaps[i]; known.Router == g.Router && known.Reason == g.Reason {
			known.Skipped += g.Skipped
			return
		}
	}
	f.gaps = append(f.gaps, g)
}

// Next returns what is new. It does not wait.
func (f *Feed) Next() Update { return f.update(time.Now().Add(-2 * f.Interval())) }

// Rest is Next for the last time. It includes the lines whose other half may yet arrive.
func (f *Feed) Rest() Update { return f.update(time.Now().Add(f.Interval())) }

// update returns the gaps, the changes of the coverage, and the lines that have arrived before a time.
func (f *Feed) update(before time.Time) (u Update) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, l := range f.joiner.release(before) {
		if f.what.Selects(&l) {
			u.Lines = append(u.Lines, l)
		}
	}
	if n := f.joiner.takeOverflow(); n > 0 {
		f.noteGap(Gap{Skipped: n, Reason: "the output did not keep up"})
	}
	if c := f.coverage(); !c.equal(f.reported) {
		f.reported, u.Coverage = c, &c
	}
	u.Gaps, f.gaps, u.Err = f.gaps, nil, f.searchErr
	return u
}

// Close ends the routers' taps. A tap that it cannot reach ends with its lease.
func (f *Feed) Close() {
	f.stop()
	f.running.Wait()
}
