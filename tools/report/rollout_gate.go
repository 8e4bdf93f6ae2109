package report

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

// This file waits until the network has a text of the shared file (CFG B52).

// A Gate says which routers must have which text.
type Gate struct {
	Serial int64
	// Digest, unless it is "", is the digest that the interior routers' text must have.
	Digest string
	// Sites, unless it is nil, has the only listed sites that the gate waits for.
	Sites []string
	// Expected has the sites that must be connected. Any other site may be offline, unless All is set.
	Expected []string
	// Retired has the sites that the text removes, whose brokers the network may still list.
	Retired []string
	All     bool
	Timeout time.Duration
}

// gatePause is the time between two rounds of questions.
const gatePause = 250 * time.Millisecond

// A gateVerdict says where a router stands with a gate.
type gateVerdict int

const (
	gatePassed gateVerdict = iota
	gateWaits
	gateFailed
	gateOffline
	gateIgnored // the router uses no shared file
)

// A gateRun is the state of one wait.
type gateRun struct {
	Gate
	open                    Open
	agent                   string
	opts                    Options
	only, expected, retired map[string]bool

	roster  fleet
	entries map[string]rolloutEntry // of the routers that have been asked or missed, by id
	settled map[string]bool         // the edge routers that need no further question
}

// AwaitRollout waits until every hub and every connected router has applied a text without an error. It asks each edge
// router only until that has passed or failed. It prints the result, and returns [ErrRolloutFailed] after a refusal, a
// failed section or the gate's timeout.
func AwaitRollout(ctx context.Context, open Open, agent string, gate Gate, opts Options, out io.Writer) error {
	opts.Progress = nil
	g := &gateRun{Gate: gate, open: open, agent: agent, opts: opts, only: setOf(gate.Sites), expected: setOf(gate.Expected), retired: setOf(gate.Retired),
		entries: map[string]rolloutEntry{}, settled: map[string]bool{}}
	for deadline := time.Now().Add(gate.Timeout); ; {
		if err := g.ask(ctx); err != nil {
			return err
		}
		if !g.has(gateWaits) || !time.Now().Before(deadline) {
			break
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(gatePause):
		}
	}
	if err := g.print(out); err != nil {
		return err
	}
	if g.has(gateWaits) || g.has(gateFailed) {
		return ErrRolloutFailed
	}
	return nil
}

// ConnectedSites returns the ids of the edge routers that are connected to the network of an agent.
func ConnectedSites(ctx context.Context, open Open, agent string, opts Options) ([]string, error) {
	s, err := newInteriorSurvey(ctx, open, agent, opts)
	if err != nil {
		return nil, err
	}
	defer s.close()
	return s.edgeIDs(), nil
}

func setOf(ids []string) map[string]bool {
	set := make(map[string]bool, len(ids))
	for _, id := range ids {
		set[id] = true
	}
	return set
}

// concerns reports whether the gate waits for the router with this id.
func (g *gateRun) concerns(id string) bool {
	return !g.retired[id] && (g.Sites == nil || g.only[id] || !g.roster.isSite[id])
}

// ask runs one round of questions.
func (g *gateRun) ask(ctx context.Context) error {
	s, err := newInteriorSurvey(ctx, g.open, g.agent, g.opts)
	if err != nil {
		return err
	}
	defer s.close()
	interior := slices.Clone(s.routers)
	found := askEach(g.opts, interior, (*routerView).readRollout)
	g.roster = readFleet(interior, found, g.roster)
	outdated := g.findOutdated(interior, found)
	s.addEdgesOf(ctx, g.open, slices.DeleteFunc(s.edgeIDs(), func(id string) bool { return g.settled[id] || outdated[id] || !g.concerns(id) }))
	found = append(found, askEach(g.opts, s.routers[len(interior):], (*routerView).readRollout)...)

	maps.DeleteFunc(g.entries, func(id string, _ rolloutEntry) bool { return !g.settled[id] })
	for i, e := range found {
		g.entries[e.router] = e
		g.settled[e.router] = i >= len(interior) && g.judge(e) != gateWaits && g.judge(e) != gateOffline
	}
	for id := range outdated {
		g.entries[id] = rolloutEntry{router: id, state: rolloutUnknown, fault: "its uplink still has its former rights"}
	}
	for _, r := range s.missedRouters(found, g.roster) {
		if _, isListed := g.entries[r.id]; !isListed && g.concerns(r.id) {
			g.entries[r.id] = r.rolloutEntry()
		}
	}
	return ctx.Err()
}

// findOutdated returns the sites whose uplinks a hub is about to close, because their rights have changed. Such a site
// passes only after it has reconnected. entries has the answers of the routers.
func (g *gateRun) findOutdated(routers []*routerView, entries []rolloutEntry) map[string]bool {
	outdated := map[string]bool{}
	for i, p := range routers {
		if !slices.Contains(g.roster.hubs, entries[i].router) {
			continue
		}
		status, _ := p.readHubStatus(entries[i])
		for _, id := range status.Outdated {
			if g.roster.isSite[id] && g.concerns(id) {
				outdated[id], g.expected[id], g.settled[id] = true, true, false
			}
		}
	}
	return outdated
}

// judge decides on one router's answer.
func (g *gateRun) judge(e rolloutEntry) gateVerdict {
	isHub := slices.Contains(g.roster.hubs, e.router)
	switch {
	case e.isForbidden:
		return gateFailed
	case e.isOffline && !isHub && !g.All && !g.expected[e.router]:
		return gateOffline
	case e.state == rolloutUnconfigured || e.state == rolloutUnsupported:
		if isHub || g.roster.isSite[e.router] {
			return gateFailed
		}
		return gateIgnored
	case e.failedSerial >= g.Serial, g.isReplaced(e):
		return gateFailed
	case g.roster.isSite[e.router] && e.serial > g.roster.serial: // the hubs have lost the site's text, and it keeps that
		return gateWaits
	case e.serial >= g.Serial && e.fault == "":
		return gatePassed
	}
	return gateWaits
}

// isReplaced reports whether a hub has a later text that differs from the gate's.
func (g *gateRun) isReplaced(e rolloutEntry) bool {
	return g.Digest != "" && e.serial > g.Serial && e.digest != g.Digest && slices.Contains(g.roster.hubs, e.router)
}

func (g *gateRun) has(v gateVerdict) bool {
	for _, e := range g.entries {
		if g.judge(e) == v {
			return true
		}
	}
	return false
}

// print writes the routers that have not passed, and then a summary.
func (g *gateRun) print(out io.Writer) error {
	entries := sortedRollout(slices.Collect(maps.Values(g.entries)))
	if g.opts.JSON {
		return writeRolloutJSON(entries, g.opts, out)
	}
	var behind []rolloutEntry
	var offline []string
	passed, all := map[string]int{}, map[string]int{}
	for _, e := range entries {
		kind := "router"
		if slices.Contains(g.roster.hubs, e.router) {
			kind = "hub"
		} else if g.roster.isSite[e.router] {
			kind = "site"
		}
		switch g.judge(e) {
		case gateIgnored:
			continue
		case gatePassed:
			passed[kind]++
		case gateOffline:
			offline = append(offline, escapeInvisible(e.router))
		default:
			if g.isReplaced(e) {
				e.fault = "a later change has replaced this one"
			}
			behind = append(behind, e)
		}
		all[kind]++
	}
	printRollout(behind, out)
	var counts []string
	for _, kind := range []string{"hub", "site", "router"} {
		noun := kind + map[bool]string{true: "s"}[all[kind] != 1]
		if kind == "site" && g.Sites != nil {
			noun = "affected " + noun
		}
		if all[kind] > 0 {
			counts = append(counts, fmt.Sprintf("%d of %d %s", passed[kind], all[kind], noun))
		}
	}
	if len(counts) == 0 {
		counts = []string{"no router"}
	}
	fmt.Fprintf(out, "Serial %d is in force at %s.", g.Serial, strings.Join(counts, " and "))
	if len(offline) > 0 {
		fmt.Fprintf(out, " Offline: %s", listRouters(offline, maxRoutersShown))
	}
	if g.has(gateWaits) {
		fmt.Fprintf(out, "\nThe wait has ended after %v. The other routers still get the text when they can.", g.Timeout)
	}
	_, err := fmt.Fprintln(out)
	return err
}
