package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/internal/tap"
	"qdrouter/management/client"
	"qdrouter/management/client/feed"
)

// This file streams the deliveries of an address to the page (MG 4.15). A tap lives as long as its
// request, so it ends when the browser aborts that request or closes the tab.

const (
	maxTapLines     = 300             // in one update; the page keeps no more
	tapWriteTimeout = 5 * time.Second // for one update
)

// A tapRequest is the body of POST api/tap.
type tapRequest struct {
	Address         string
	Replies, Bodies bool
	Outcomes        []string
}

func (q *tapRequest) selection() (what tap.Selection, err error) {
	name, err := address.Parse(q.Address)
	if err != nil || name.IsZero() {
		return what, errors.New("a tap needs a valid address")
	}
	what = tap.Selection{Address: name.String(), Replies: q.Replies, Bodies: q.Bodies}
	if len(q.Outcomes) > 0 {
		what.Outcomes, err = tap.ParseOutcomes(strings.Join(q.Outcomes, ","))
	}
	return what, err
}

// tap taps an address as the user, and responds with one JSON object on each line. The first says
// which routers are tapped, as does another after each change. The others are updates.
func (c *Console) tap(w http.ResponseWriter, r *http.Request, one *session) {
	var q tapRequest
	if !readJSON(w, r, &q) {
		return
	}
	if !one.may.Change {
		writeError(w, http.StatusForbidden, readOnlyRefusal)
		return
	}
	what, err := q.selection()
	if err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return
	}
	ctx, end, err := one.taps.begin(r.Context())
	if err != nil {
		writeError(w, http.StatusTooManyRequests, err.Error())
		return
	}
	defer end()
	f, coverage, err := feed.Open(ctx, tapNetwork{one}, what)
	if err != nil {
		writeRouterError(w, err)
		return
	}
	defer f.Close()
	if len(coverage.Tapped) == 0 {
		writeRouterError(w, cmp.Or(coverage.Untapped[one.observer.self], ctx.Err()))
		return
	}
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx holds the lines back
	if writeTapObject(w, tapCoverage(coverage)) == nil {
		one.followTap(ctx, w, f)
		_ = limitTapWrite(w) // for the end of the response
	}
}

// A tapNetwork is the [feed.Network] of the routers that a session's user may see. Its links are on that user's
// connection, so the routers apply that user's rights.
type tapNetwork struct{ *session }

func (n tapNetwork) Routers(ctx context.Context) (map[string]error, error) {
	if err := n.observer.awaitRouters(ctx); err != nil {
		return nil, err
	}
	return n.observer.routerStates(), nil
}

func (n tapNetwork) Open(ctx context.Context, router string) (*client.Agent, error) {
	return n.manage.conn.Open(ctx, n.agentOf(router))
}

// maxDiscoveryWait limits how long a tap waits for the observer to find all routers.
const maxDiscoveryWait = 10 * time.Second

// awaitRouters waits until the observer has had the chance to find every router, or for
// maxDiscoveryWait. The observer stops while the page is hidden, and then starts from its own router.
func (o *observer) awaitRouters(ctx context.Context) error {
	known := 0.0
	for deadline := time.Now().Add(maxDiscoveryWait); ; {
		v, err := o.latestView(ctx, known)
		if err != nil || v == nil {
			return err
		}
		o.mu.Lock()
		isComplete := o.discovered()
		o.mu.Unlock()
		if known = v.time; isComplete || time.Now().After(deadline) {
			return nil
		}
	}
}

// routerStates returns for each known router why it cannot be tapped, or nil.
func (o *observer) routerStates() map[string]error {
	o.mu.Lock()
	defer o.mu.Unlock()
	states := map[string]error{}
	for id := range o.seen {
		states[id] = errors.New("it is unreachable")
	}
	for id, r := range o.routers {
		switch {
		case r.unreachable:
		case r.pollError != "":
			states[id] = fmt.Errorf("it is not responding: %s", r.pollError)
		default:
			states[id] = nil
		}
	}
	for _, r := range o.routers {
		for _, id := range r.restricted {
			states[id] = feed.ErrRestricted
		}
	}
	states[o.self] = nil
	return states
}

// followTap writes a feed's updates until the request or the session ends.
func (s *session) followTap(ctx context.Context, w http.ResponseWriter, f *feed.Feed) {
	ticker := time.NewTicker(f.Interval())
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		if hasPassed(s.expires) || s.manage.conn.Err() != nil {
			return
		}
		u := f.Next()
		if u.Coverage != nil && writeTapObject(w, tapCoverage(*u.Coverage)) != nil {
			return
		}
		if len(u.Lines)+len(u.Gaps) > 0 && writeTapObject(w, tapUpdate(u)) != nil {
			return
		}
	}
}

func tapCoverage(c feed.Coverage) client.Map {
	list := []any{}
	for _, id := range sortedKeys(c.Untapped) {
		err := c.Untapped[id]
		reason := err.Error()
		if refusal, ok := errors.AsType[*client.StatusError](err); ok {
			reason = refusal.Description
		}
		list = append(list, client.Map{{Key: "router", Value: id}, {Key: "reason", Value: cmp.Or(conditionText(err), reason)}})
	}
	return client.Map{{Key: "tapped", Value: int64(len(c.Tapped))}, {Key: "untapped", Value: list}}
}

// tapUpdate returns an update with its latest maxTapLines lines, the number of skipped lines, and
// a sentence for each gap whose size is unknown.
func tapUpdate(u feed.Update) client.Map {
	surplus := max(len(u.Lines)-maxTapLines, 0)
	lines, gaps, skipped := []any{}, []any{}, uint64(surplus)
	for _, l := range u.Lines[surplus:] {
		lines = append(lines, feed.Object(&l))
	}
	for _, g := range u.Gaps {
		if skipped += g.Skipped; g.Skipped == 0 {
			gaps = append(gaps, g.String())
		}
	}
	return client.Map{{Key: "lines", Value: lines}, {Key: "skipped", Value: skipped}, {Key: "gaps", Value: gaps}}
}

// limitTapWrite sets the deadline of the next write. It replaces the server's limit for a whole
// response, and ends the tap of a browser that has stopped reading.
func limitTapWrite(w http.ResponseWriter) error {
	return http.NewResponseController(w).SetWriteDeadline(time.Now().Add(tapWriteTimeout))
}

// writeTapObject sends one line of a tap's response at once. It leaves no deadline, because the
// next update may be hours away.
func writeTapObject(w http.ResponseWriter, object client.Map) error {
	response := http.NewResponseController(w)
	if err := limitTapWrite(w); err != nil {
		return err
	}
	if _, err := w.Write(append(client.AppendJSON(nil, object, client.OneLine), '\n')); err != nil {
		return err
	}
	if err := response.Flush(); err != nil {
		return err
	}
	return response.SetWriteDeadline(time.Time{})
}
