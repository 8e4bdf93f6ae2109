package server

import (
	"context"
	"errors"
	"sync"
	"time"
)

// A silent host cannot be told from a slow one, so a short timeout would keep a slow network link from ever connecting. Instead, the
// alternates join an attempt that is not answered, and the first target that completes its handshake gets the open (CFG L15b).

const (
	// headStart is the time after which the next alternate joins, and after which one that has failed is tried again.
	headStart = 3 * time.Second
	// maxRivals bounds the alternates in one race, because a peer's failover list can have any length.
	maxRivals = int(defaultHandshakeTimeout / headStart)
)

var errOvertaken = errors.New("no answer before an alternate host answered")

// A dialResult says how the connection id to a target has ended. err is nil after an orderly close.
type dialResult struct {
	id  uint64
	to  target
	err error
}

// raceTargets dials first and, while that is pending, the alternates. The first dial to call its claim wins, and the others are
// cancelled. first also wins by failing, so that the rules of failover decide what follows. raceTargets returns the winner's result when
// all dials have ended, and passes the failures of the others to report.
func raceTargets(ctx context.Context, first target, alternates []target,
	dial func(ctx context.Context, t target, claim func() error) dialResult, report func(dialResult),
) (result dialResult) {
	undecided, decide := context.WithCancel(ctx)
	defer decide()
	var once sync.Once
	try := func(t target, isFirst bool) {
		own, cancel := context.WithCancel(ctx)
		defer cancel()
		keep := context.AfterFunc(undecided, cancel)
		defer keep()
		won := false
		claim := func() error {
			once.Do(func() {
				won = true
				keep()
				decide()
			})
			if !won {
				return errOvertaken
			}
			return nil
		}
		r := dial(own, t, claim)
		switch {
		case won || (isFirst && claim() == nil):
			result = r
		case isFirst && ctx.Err() == nil:
			report(dialResult{r.id, t, errOvertaken})
		case undecided.Err() == nil:
			report(r)
		}
	}
	var rivals sync.WaitGroup
	for i, t := range alternates[:min(len(alternates), maxRivals)] {
		rivals.Go(func() {
			for wait := time.Duration(i+1) * headStart; ; wait = headStart {
				select {
				case <-undecided.Done():
					return
				case <-time.After(wait):
					try(t, false)
				}
			}
		})
	}
	try(first, true)
	rivals.Wait()
	return result
}
