package feed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"qdrouter/config"
	"qdrouter/internal/tap"
	"qdrouter/management/client"
	"qdrouter/management/client/compare"
)

// This file follows the tap at one router.

var entityType = config.LongName(tap.EntityType)

// A router is a feed's state of one router. The feed's lock guards it, apart from mayHaveTap, which
// only follow uses.
type router struct {
	id         string
	cancel     context.CancelFunc // ends follow; nil if that is not running
	isTapped   bool
	obstacle   error // why the router is not tapped
	hasRefused bool  // the router has refused the tap, and is asked again only after an absence
	mayHaveTap bool  // the feed has asked for a tap that was not refused
}

// abandon stops following a router that the network lists with an obstacle, or no longer at all.
func (r *router) abandon(obstacle error) {
	if r.cancel != nil {
		r.cancel()
	}
	r.isTapped, r.obstacle, r.hasRefused = false, obstacle, false
}

// follow taps a router and takes its lines, until a request fails or ctx ends. feed is the context of the
// whole feed. follow calls opened once the first attempt has its result.
//
// A lost tap is opened again only after the next search, because the router may have returned as one
// that must not learn the address.
func (f *Feed) follow(feed, ctx context.Context, r *router, opened func()) {
	defer opened()
	f.slots <- struct{}{}
	agent, err := f.network.Open(ctx, r.id)
	if err == nil {
		defer agent.Close()
		err = f.open(ctx, r, agent)
	}
	<-f.slots
	f.noteResult(ctx, r, err, isRefusal(err))
	for opened(); err == nil && f.pause(ctx, 1); {
		err = f.take(ctx, r, agent)
	}
	if isNotFound(err) && r.mayHaveTap {
		err = errors.New("its tap has ended")
	} else if err != nil && !isRefusal(err) {
		err = fmt.Errorf("it does not answer: %w", err)
	}
	f.noteResult(ctx, r, err, false)
	if feed.Err() != nil && agent != nil && r.mayHaveTap {
		f.delete(agent)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	r.cancel()
	r.cancel = nil
}

// noteResult records the result of a request, unless the router is no longer followed.
func (f *Feed) noteResult(ctx context.Context, r *router, err error, isRefusal bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if ctx.Err() == nil {
		r.isTapped, r.obstacle, r.hasRefused = err == nil, err, r.hasRefused || isRefusal
	}
}

// open resumes the feed's tap at a router, or else creates it.
func (f *Feed) open(ctx context.Context, r *router, agent *client.Agent) error {
	wasTapped := r.mayHaveTap
	if wasTapped {
		if err := f.take(ctx, r, agent); !isNotFound(err) {
			return err
		}
	}
	err := f.create(ctx, agent)
	r.mayHaveTap = !isRefusal(err)
	if err == nil && wasTapped {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.noteGap(Gap{Router: r.id, Reason: "its tap had ended, and was opened again"})
	}
	return err
}

func (f *Feed) create(ctx context.Context, agent *client.Agent) error {
	attributes := client.Map{{Key: "address", Value: f.what.Address}, {Key: "replies", Value: f.what.Replies}, {Key: "bodies", Value: f.what.Bodies}}
	if len(f.what.Outcomes) > 0 {
		attributes = attributes.With("outcomes", strings.Join(f.what.Outcomes, ","))
	}
	_, err := agent.Create(ctx, entityType, f.name, attributes)
	if mayLackType(err) {
		if _, unlisted := agent.Query(ctx, entityType, []string{"name"}, 1); mayLackType(unlisted) {
			return ErrUnsupported
		}
	}
	return err
}

// take asks a router for the new lines of the feed's tap, and holds them for the next updates.
func (f *Feed) take(ctx context.Context, r *router, agent *client.Agent) error {
	body, err := agent.Invoke(ctx, tap.GetLines, client.Map{{Key: "type", Value: entityType}, {Key: "name", Value: f.name}}, nil)
	if err != nil {
		return err
	}
	var reply struct {
		Lines   string
		Skipped uint64
	}
	var lines []tap.Line
	if err = json.Unmarshal(client.AppendJSON(nil, body, client.OneLine), &reply); err == nil {
		err = json.Unmarshal([]byte(reply.Lines), &lines)
	}
	if err != nil {
		return fmt.Errorf("its reply is invalid: %w", err)
	}
	for i := range lines {
		lines[i].AttributeTo(r.id)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.joiner.add(lines, time.Now())
	if reply.Skipped > 0 {
		f.noteGap(Gap{Router: r.id, Skipped: reply.Skipped, Reason: "messages came faster than the tap could show them"})
	}
	return nil
}

func (f *Feed) delete(agent *client.Agent) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	f.slots <- struct{}{}
	_ = agent.Delete(ctx, client.Selector{Type: entityType, Name: f.name}) // the lease ends the tap too
	<-f.slots
}

// status returns the status of a router's refusal, or 0 for any other error.
func status(err error) int {
	if refusal, ok := errors.AsType[*client.StatusError](err); ok {
		return refusal.Status
	}
	return 0
}

func isNotFound(err error) bool { return status(err) == client.StatusNotFound }

// mayLackType reports whether err may be a router's answer to a request for a type that it lacks.
func mayLackType(err error) bool { return status(err) != 0 && status(err) != client.StatusForbidden }

// isRefusal reports whether err is a router's decision, which a further attempt would only add to its log.
func isRefusal(err error) bool {
	return err != nil && (status(err) != 0 || errors.Is(err, ErrUnsupported) || compare.IsForbidden(err))
}
