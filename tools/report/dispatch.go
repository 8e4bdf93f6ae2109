package report

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"qdrouter/config"
	"qdrouter/management/client"
)

// This file substitutes for the entities and attributes that a router lacks, such as Qpid Dispatch 1.19.

// addLogLines substitutes the log of a Dispatch router for its events. It skips debug and trace lines, lines about links, and lines about
// this tool's own connection.
func (c *eventFeed) addLogLines(p *routerView) error {
	entries, err := p.readLog(0)
	if err != nil {
		return err
	}
	ours := "\x00" // the [Cn] tag of this tool's connection; the initial value matches no line
	for _, e := range entries {
		if c.opts.Self != "" && strings.Contains(text(e[2]), "container_id="+c.opts.Self) {
			ours, _, _ = strings.Cut(text(e[2]), "]")
			ours += "]"
		}
	}
	var lines []event
	for _, e := range entries {
		if text(e[1]) == "debug" || text(e[1]) == "trace" || strings.Contains(text(e[2]), ours) ||
			strings.Contains(text(e[2]), "][L") {
			continue
		}
		at := timeOfEntry(e).UTC()
		what := strings.ToLower(text(e[0]) + " " + text(e[1]))
		lines = append(lines, event{p.router, at, what, text(e[2]), client.Map{
			{Key: "time", Value: at.Format(time.RFC3339)}, {Key: "what", Value: what}, {Key: "reason", Value: e[2]},
		}})
	}
	key := func(h event) string { return h.time.String() + h.text }
	for i, h := range slices.Backward(lines) {
		if key(h) == c.lastLine[p.router] {
			lines = lines[i+1:]
			break
		}
	}
	if len(lines) > 0 {
		c.lastLine[p.router] = key(lines[len(lines)-1])
	}
	c.events = append(c.events, collapseRepeats(lines)...)
	return nil
}

// inferReason derives a reason from the link counters of a Dispatch router, which has no blockedReason. One sample cannot tell a busy
// link from a stuck one, so --doctor does not report it.
func (e clientLink) inferReason() (reason, bool) {
	r := e.reason("", "")
	r.severity = severityNormal
	switch {
	case e.dir == "in":
		return r, false
	case e.undelivered > 0 && e.credit == 0 && e.unsettled == 0:
		r.code, r.text = codeNoCredit, fmt.Sprintf("Consumer %s grants no credit; %d messages are waiting for it", e.peer, e.undelivered)
	case e.undelivered > 0 || e.unsettled >= 250:
		r.code, r.text = codeUnsettled, fmt.Sprintf("Consumer %s has not settled %d messages; %d more are waiting", e.peer, e.unsettled, e.undelivered)
	case e.stuck > 0:
		r.code, r.text = codeUnsettled, fmt.Sprintf("Consumer %s has not settled %d messages for more than ten seconds", e.peer, e.stuck)
	default:
		return r, false
	}
	return r, true
}

// printIfSupported prints the entities of a type that Qpid Dispatch lacks. For such a router it prints a note, so that --all-routers
// continues.
func (p *routerView) printIfSupported(frame bool, title, entityType string, shown []column) error {
	found, err := p.query(entityType, nil, p.opts.Limit)
	if refused, ok := errors.AsType[*client.StatusError](err); ok && refused.Status != client.StatusForbidden && refused.Status != client.StatusInternalServerError {
		if err := p.printFrame(frame); err != nil {
			return err
		}
		fmt.Fprintf(p.out, "%s\nThis router runs Qpid Dispatch, which has no topics\n", title)
		return nil
	}
	if err != nil {
		return err
	}
	return p.printBrokerTable(frame, title, found, append(shown, p.rateColumns(entityType)...))
}

// A schemaCache holds, for each release in the network, the entity types that it lacks. A schema is large, so only one router of
// each release is asked for it.
type schemaCache struct{ releases sync.Map } // of *releaseSchema

type releaseSchema struct {
	turn    chan struct{}   // holds a token while a goroutine uses missing, which it may have to request
	missing map[string]bool // nil until a router has provided it
}

// learnFrom requests the schema of a router's release.
func (c *schemaCache) learnFrom(p *routerView) error {
	self, err := p.queryIfAllowed("router")
	if err == nil {
		_, err = c.missingTypes(p, self)
	}
	return err
}

// missingTypes returns the entity types of this release that a router does not have. self is the router's own entity. A router
// logs an error for each query of such a type. GET-TYPES would be cheaper, but lists only the types of Qpid Dispatch 1.19.
func (c *schemaCache) missingTypes(p *routerView, self *rows) (map[string]bool, error) {
	name := self.first().text("version") + " " + strings.Join(self.Names, " ") // development builds share a version
	entry, _ := c.releases.LoadOrStore(name, &releaseSchema{turn: make(chan struct{}, 1)})
	release := entry.(*releaseSchema)
	release.turn <- struct{}{}
	defer func() { <-release.turn }()
	if release.missing != nil {
		return release.missing, nil
	}
	body, err := p.agent.Get(p.ctx, "GET-SCHEMA", "")
	if _, refused := errors.AsType[*client.StatusError](err); refused {
		return nil, nil // the queries will show what it has
	} else if err != nil {
		return nil, err
	}
	schema, _ := body.(client.Map)
	known, missing := schema.Map("entityTypes"), map[string]bool{}
	for _, t := range config.Types() {
		if _, ok := known.Get(t.ShortName()); t.New && !ok {
			missing[t.ShortName()] = true
		}
	}
	release.missing = missing
	return missing, nil
}
