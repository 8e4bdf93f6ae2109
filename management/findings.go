package management

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/problem"
	"qdrouter/management/internal/sections"
)

// A findingKey names what is wrong with which entity.
type findingKey struct{ cause, identity string }

// The causes of findings. The next reload tries the first two again.
const (
	sectionNotApplied = "not applied"
	sectionNotRemoved = "not removed"
	notInFile         = "not in the file"
	notKept           = "not kept"
	keptSettings      = "keeps its settings"
	noWaypoint        = "waypoint"
	noRoutes          = "link routes"
	noTemplates       = "templates"
	outdatedText      = "outdated text"
)

// A finding is a problem that the agent has met while it applied a section or request.
type finding struct {
	problem.Problem
	broker string // if set, it is listed only while that broker serves its queues here
	queue  string // if set, it ends with that queue or topic

	ofShared bool // it is about a section of the shared file that is not in force
	waits    bool // that section takes effect by itself, once a backlog has drained or another router has followed

	template *config.Entity    // if set, it ends with that template,
	wanted   *queue.Definition // or when the topic has these settings
}

// maxFindings bounds the findings of severity info, which requests can cause. Further ones are only logged.
const maxFindings = 1000

// findings has its own lock, because a detector cannot take the agent's.
type findings struct {
	mu  sync.Mutex
	all map[findingKey]*finding
}

func (s *findings) add(key findingKey, f finding) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = map[findingKey]*finding{}
	}
	if len(s.all) < maxFindings || f.Severity > problem.Info {
		f.Subject = key.identity + " " + key.cause
		s.all[key] = &f
	}
}

func (s *findings) has(key findingKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all[key] != nil
}

func (s *findings) resolve(identity string, causes ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, cause := range causes {
		delete(s.all, findingKey{cause, identity})
	}
}

func (s *findings) resolveIf(ended func(findingKey, *finding) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.all, ended)
}

// raiseFindings raises the findings that still hold.
func (a *Agent) raiseFindings(stallLimit time.Duration, raise problem.Raise) {
	a.visitFindings(stallLimit, func(f *finding) { raise(f.Problem) })
}

// visitFindings visits the findings that still hold, and forgets those whose broker or queue is gone.
func (a *Agent) visitFindings(stallLimit time.Duration, visit func(*finding)) {
	a.findings.mu.Lock()
	all := maps.Clone(a.findings.all)
	a.findings.mu.Unlock()
	gone := map[*finding]bool{}
	for _, f := range all {
		switch b := a.server.Broker(f.broker); {
		case f.broker == "":
		case b == nil:
			gone[f] = true
		case b.Stalled(stallLimit) != nil || b.Where() != nil:
			continue
		case f.queue != "":
			q, exists := b.Queue(f.queue)
			gone[f] = !exists || (f.wanted != nil && sections.Difference(sectionHost{a}, &q.Definition, f.wanted) == "")
		}
		if !gone[f] {
			visit(f)
		}
	}
	a.findings.resolveIf(func(_ findingKey, f *finding) bool { return gone[f] })
}

// listUnapplied lists a change that is not in force, and has the next reload try it again.
func (a *Agent) listUnapplied(c change, reason string) {
	a.listChange(c, reason, finding{ofShared: c.section().IsShared(), waits: a.entities.waiting.subscriptions[c.key] != nil})
}

// listChange is listUnapplied with a finding that says whether the change is shared, and whether it waits.
func (a *Agent) listChange(c change, reason string, f finding) {
	key := findingKey{sectionNotApplied, c.key}
	if c.after == nil {
		key.cause = sectionNotRemoved
	}
	if e := c.section(); e.HasBroker() && !isStored(e.Type) {
		f.broker = e.Str("broker")
	}
	f.Problem = problem.ReloadFailed.New(problem.Warning, "", "A section is %s: %s", key.cause, reason)
	a.findings.add(key, f)
	a.retryLater(c)
}

// warnOfMistake logs and lists a likely mistake at a broker. f says when it ends.
func (a *Agent) warnOfMistake(key findingKey, f finding, remedy, format string, args ...any) {
	a.warningf(format, args...)
	f.Problem = problem.Configuration.New(problem.Info, "", format, args...).Advising(remedy)
	a.findings.add(key, f)
}

// noteAttempt logs and lists the error of a step that a broker needs, until an attempt has none.
func (a *Agent) noteAttempt(key findingKey, broker, step string, err error) {
	if err == nil {
		a.findings.resolve(key.identity, key.cause)
		return
	}
	p := problem.Configuration.New(problem.Warning, "", "Cannot %s %s: %s", step, key.identity, oneLine(err))
	a.errorf("%s", p.Text)
	a.findings.add(key, finding{Problem: p, broker: broker})
}

// placeOf returns " (FILE:LINE)", or "" for nil or a section that is in no file.
func placeOf(e *config.Entity) string {
	if e == nil || e.Line == 0 {
		return ""
	}
	return fmt.Sprintf(" (%s:%d)", e.File, e.Line)
}
