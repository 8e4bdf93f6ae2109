// Package feed is the client's side of a tap (MG 4.15). It opens a tap at each router of a network,
// takes their lines, and joins the two halves of a message that has crossed routers.
package feed

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"qdrouter/config"
	"qdrouter/internal/tap"
	"qdrouter/management/client"
)

// A Router is one router of the network, with a client of its agent.
type Router struct {
	ID    string
	Agent *client.Agent
}

// A Gap says why lines from a router are missing.
type Gap struct {
	Router  string
	Skipped uint64 // the number of messages without a line; 0 if that is unknown
	Reason  string
	Err     error // the failure of a request, or nil
}

// An Update is what a feed has learnt since the previous update.
type Update struct {
	Lines []tap.Line // oldest first
	Gaps  []Gap
}

// A Feed follows one selection at several routers.
type Feed struct {
	what     tap.Selection
	name     string
	interval time.Duration
	tapped   []Router
	stop     context.CancelFunc
	pollers  sync.WaitGroup

	mu     sync.Mutex // guards the next two fields
	joiner joiner
	gaps   []Gap
}

const (
	minInterval = 250 * time.Millisecond
	// requestsPerSecond bounds the requests to all routers together, as far as the lease allows.
	requestsPerSecond = 200
	maxConcurrent     = 100
	closeTimeout      = 2 * time.Second
)

var entityType = config.LongName(tap.EntityType)

// ErrUnsupported is the reason why a router of Qpid Dispatch has no tap.
var ErrUnsupported = errors.New("it runs Qpid Dispatch, which has no taps")

// ErrRestricted is the reason why a tap leaves out an edge router that policy restricts.
var ErrRestricted = errors.New("policy restricts it, and a tap would tell it the address and your user name. To tap it, select it with qdstat --edge-router")

// Open starts a feed, and returns for each router why it is not tapped, or nil. The feed ends with
// ctx, but the caller must still close it.
func Open(ctx context.Context, routers []Router, what tap.Selection) (f *Feed, refusals []error) {
	f = &Feed{what: what, name: "tap." + rand.Text()}
	refusals = make([]error, len(routers))
	forEach(routers, func(i int, r Router) { refusals[i] = f.create(ctx, r) })
	for i, r := range routers {
		if refusals[i] == nil {
			f.tapped = append(f.tapped, r)
		}
	}
	f.interval = min(max(minInterval, time.Duration(len(f.tapped))*time.Second/requestsPerSecond), tap.Lease/3)
	ctx, f.stop = context.WithCancel(ctx)
	for _, r := range f.tapped {
		f.pollers.Go(func() { f.poll(ctx, r) })
	}
	return f, refusals
}

// forEach calls do for the routers, maxConcurrent at a time, and waits for all calls.
func forEach(routers []Router, do func(i int, r Router)) {
	var running sync.WaitGroup
	slots := make(chan struct{}, maxConcurrent)
	for i, r := range routers {
		slots <- struct{}{}
		running.Go(func() {
			do(i, r)
			<-slots
		})
	}
	running.Wait()
}

// Tapped returns the number of routers that the feed follows.
func (f *Feed) Tapped() int { return len(f.tapped) }

// Interval returns how often the feed asks each router, and so how often Next is worth calling.
func (f *Feed) Interval() time.Duration { return f.interval }

// create opens the feed's tap at a router.
func (f *Feed) create(ctx context.Context, r Router) error {
	attributes := client.Map{{Key: "address", Value: f.what.Address}, {Key: "replies", Value: f.what.Replies}, {Key: "bodies", Value: f.what.Bodies}}
	if len(f.what.Outcomes) > 0 {
		attributes = attributes.With("outcomes", strings.Join(f.what.Outcomes, ","))
	}
	_, err := r.Agent.Create(ctx, entityType, f.name, attributes)
	if mayLackType(err) {
		if _, unlisted := r.Agent.Query(ctx, entityType, []string{"name"}, 1); mayLackType(unlisted) {
			return ErrUnsupported
		}
	}
	return err
}

// mayLackType reports whether err may be a router's answer to a request for a type that it lacks.
func mayLackType(err error) bool {
	refusal, ok := errors.AsType[*client.StatusError](err)
	return ok && refusal.Status != client.StatusForbidden
}

// poll takes a router's lines until ctx ends. It reports each change of the reason for a failure, and
// opens the tap again if the router has lost it.
func (f *Feed) poll(ctx context.Context, r Router) {
	ticker := time.NewTicker(f.interval)
	defer ticker.Stop()
	for reported := ""; ; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		lines, skipped, err := f.take(ctx, r)
		reason := ""
		if refusal, ok := errors.AsType[*client.StatusError](err); ok && refusal.Status == client.StatusNotFound {
			reason, err = "its tap had ended, and was opened again", f.create(ctx, r)
		}
		if err != nil {
			reason = "it cannot be tapped now: " + err.Error()
		}
		f.mu.Lock()
		f.joiner.add(lines, time.Now())
		if skipped > 0 {
			f.noteGap(Gap{Router: r.ID, Skipped: skipped, Reason: "messages came faster than the tap could show them"})
		}
		if reason != "" && reason != reported && ctx.Err() == nil {
			f.noteGap(Gap{Router: r.ID, Reason: reason, Err: err})
		}
		f.mu.Unlock()
		reported = reason
	}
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

// take asks a router for the new lines of the feed's tap.
func (f *Feed) take(ctx context.Context, r Router) (lines []tap.Line, skipped uint64, err error) {
	body, err := r.Agent.Invoke(ctx, tap.GetLines, client.Map{{Key: "type", Value: entityType}, {Key: "name", Value: f.name}}, nil)
	if err != nil {
		return nil, 0, err
	}
	var reply struct {
		Lines   string
		Skipped uint64
	}
	if err = json.Unmarshal(client.AppendJSON(nil, body, client.OneLine), &reply); err == nil {
		err = json.Unmarshal([]byte(reply.Lines), &lines)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("its reply is invalid: %w", err)
	}
	for i := range lines {
		lines[i].AttributeTo(r.ID)
	}
	return lines, reply.Skipped, nil
}

// Next returns what is new. It does not wait.
func (f *Feed) Next() Update { return f.update(time.Now().Add(-2 * f.interval)) }

// Rest is Next for the last time. It includes the lines whose other half may yet arrive.
func (f *Feed) Rest() Update { return f.update(time.Now().Add(f.interval)) }

// update returns the gaps, and the lines that have arrived before a time.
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
	u.Gaps, f.gaps = f.gaps, nil
	return u
}

// Close ends the routers' taps. A tap that it cannot reach ends with its lease.
func (f *Feed) Close() {
	f.stop()
	f.pollers.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	forEach(f.tapped, func(_ int, r Router) { _ = r.Agent.Delete(ctx, client.Selector{Type: entityType, Name: f.name}) })
}
