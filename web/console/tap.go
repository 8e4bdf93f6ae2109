package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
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
// which routers are tapped, and the others are updates.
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
	if err := one.observer.awaitRouters(ctx); err != nil {
		writeRouterError(w, err)
		return
	}
	routers, untapped := one.openAgents(ctx)
	for _, router := range routers {
		defer router.Agent.Close()
	}
	f, refusals := feed.Open(ctx, routers, what)
	defer f.Close()
	for i, err := range refusals {
		if err != nil {
			untapped = append(untapped, untappedRouter{routers[i].ID, err})
		}
	}
	if f.Tapped() == 0 {
		own := slices.IndexFunc(untapped, func(u untappedRouter) bool { return u.id == c.o.Router })
		writeRouterError(w, untapped[max(own, 0)].err)
		return
	}
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx holds the lines back
	if writeTapObject(w, tapStart(f.Tapped(), untapped)) == nil {
		one.followTap(ctx, w, f)
		_ = limitTapWrite(w) // for the end of the response
	}
}

// An untappedRouter is a router whose deliveries a tap does not show, with the reason.
type untappedRouter struct {
	id  string
	err error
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

// openAgents attaches to the agent of each router that the user may see, the console's own first. The
// links are on the user's connection, so the routers apply that user's rights.
func (s *session) openAgents(ctx context.Context) (routers []feed.Router, untapped []untappedRouter) {
	states := s.observer.routerStates()
	ids := slices.DeleteFunc(sortedKeys(states), func(id string) bool { return id == s.observer.self })
	for _, id := range slices.Insert(ids, 0, s.observer.self) {
		var agent *client.Agent
		err := states[id]
		if err == nil {
			agent, err = s.manage.conn.Open(ctx, s.agentOf(id))
		}
		if err != nil {
			untapped = append(untapped, untappedRouter{id, err})
		} else {
			routers = append(routers, feed.Router{ID: id, Agent: agent})
		}
	}
	return routers, untapped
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
		if u := f.Next(); len(u.Lines)+len(u.Gaps) > 0 && writeTapObject(w, tapUpdate(u)) != nil {
			return
		}
	}
}

func tapStart(tapped int, untapped []untappedRouter) client.Map {
	list := []any{}
	for _, u := range untapped {
		reason := u.err.Error()
		if refusal, ok := errors.AsType[*client.StatusError](u.err); ok {
			reason = refusal.Description
		}
		list = append(list, client.Map{{Key: "router", Value: u.id}, {Key: "reason", Value: cmp.Or(conditionText(u.err), reason)}})
	}
	return client.Map{{Key: "tapped", Value: int64(tapped)}, {Key: "untapped", Value: list}}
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
