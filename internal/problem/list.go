package problem

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"qdrouter/internal/base/safetext"
)

// Limits of a list, because clients choose many of its subjects.
const (
	MaxOfKind  = 100 // the most problems of one kind that are listed
	maxSubject = 512 // the longest subject of a problem, in bytes
	maxText    = 2000
)

// After the detectors have run, they pause for a multiple of the run's duration, which bounds their
// CPU share on a large router. List.Current and List.Watch use different multiples.
const (
	pauseForReaders = 10
	pauseForWatch   = 500
	minWatchPause   = 15 * time.Second
)

// A List collects the current problems of one router. It is safe for concurrent use. A nil List is
// always empty.
type List struct {
	// IsOver, if set before the first use, reports whether the cause of an incident has been corrected, so that the
	// incident is not listed. It must not block.
	IsOver func(Problem) bool

	detect func(Raise)

	reading  chan struct{} // locks detected, ended and took; a channel, as a detector may wait for other goroutines
	detected []Problem
	ended    time.Time
	took     time.Duration

	mu        sync.Mutex // guards the fields below
	incidents map[Kind][]Problem
	held      map[string][]Problem // the conditions passed to Hold, by source
}

// NewList returns a list that calls detect to find the current conditions. Calls of detect never
// overlap.
func NewList(detect func(Raise)) *List {
	return &List{detect: detect, reading: make(chan struct{}, 1), incidents: map[Kind][]Problem{}, held: map[string][]Problem{}}
}

// Note records that an incident has occurred now, p.Count times or once. It may be called with any
// lock held.
func (l *List) Note(p Problem) {
	if l == nil || p.Severity == Normal {
		return
	}
	now := time.Now()
	p.complete()
	p.Since, p.Last, p.Count = now, now, max(p.Count, 1)
	l.mu.Lock()
	defer l.mu.Unlock()
	all := unexpired(l.incidents[p.Kind], now)
	if i := slices.IndexFunc(all, func(q Problem) bool { return q.key() == p.key() }); i >= 0 {
		p.Since, p.Count, p.Severity = all[i].Since, p.Count+all[i].Count, max(p.Severity, all[i].Severity)
		all = slices.Delete(all, i, i+1)
	}
	all = slices.Insert(all, 0, p)
	if len(all) == 2*MaxOfKind {
		sortFairly(all)
		all = slices.Delete(all, MaxOfKind, len(all))
	}
	l.incidents[p.Kind] = all
}

func unexpired(incidents []Problem, now time.Time) []Problem {
	return slices.DeleteFunc(incidents, func(p Problem) bool { return now.Sub(p.Last) >= Window })
}

// Hold lists conditions until the next call for the same source. It is for a state that a detector
// cannot read, such as the result of a reload.
func (l *List) Hold(source string, problems ...Problem) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(problems) == 0 {
		delete(l.held, source)
	} else {
		l.held[source] = prepare(slices.Clone(problems), l.held[source])
	}
}

// Current returns the problems in the order of the function compare. The caller must hold no lock that a
// detector takes.
func (l *List) Current() []Problem {
	if l == nil {
		return nil
	}
	all, _ := l.conditions()
	all = slices.Clone(all)
	l.mu.Lock()
	for kind := range l.incidents {
		l.incidents[kind] = unexpired(l.incidents[kind], time.Now())
		for _, p := range l.incidents[kind] {
			if p.Count >= kind.Describe().Threshold && (l.IsOver == nil || !l.IsOver(p)) {
				all = append(all, p)
			}
		}
	}
	for _, source := range slices.Sorted(maps.Keys(l.held)) {
		all = append(all, l.held[source]...)
	}
	l.mu.Unlock()
	return bound(all)
}

// Watch runs the detectors at intervals until stop is closed, so that the start of a condition is
// known although nobody reads the list.
func (l *List) Watch(stop <-chan struct{}) {
	for took := time.Duration(0); ; {
		select {
		case <-stop:
			return
		case <-time.After(max(minWatchPause, pauseForWatch*took)):
			_, took = l.conditions()
		}
	}
}

// conditions runs the detectors unless they have just run, and returns their result and duration.
func (l *List) conditions() ([]Problem, time.Duration) {
	l.reading <- struct{}{}
	defer func() { <-l.reading }()
	if start := time.Now(); start.Sub(l.ended) >= pauseForReaders*l.took {
		var found []Problem
		l.detect(func(p Problem) { found = append(found, p) })
		l.detected, l.ended = prepare(found, l.detected), time.Now()
		l.took = min(l.ended.Sub(start), time.Second) // a longer run was blocked, and not using the CPU
	}
	return l.detected, l.took
}

// prepare sorts, limits and completes newly found conditions for storage. A condition without a
// start time inherits that of the same condition in before, or else starts now.
func prepare(found, before []Problem) []Problem {
	starts, now := map[key]time.Time{}, time.Now()
	for _, p := range before {
		starts[p.key()] = p.Since
	}
	found = bound(found)
	for i := range found {
		p := &found[i]
		p.complete()
		p.Since = cmp.Or(p.Since, starts[p.key()], now)
	}
	return found
}

// complete adds the kind's default remedy, and redacts, sanitizes and shortens the subject and the
// text.
func (p *Problem) complete() {
	if safe := safetext.Valid(safetext.Redact(p.Subject)); len(safe) > maxSubject { // the hash keeps truncated subjects distinct
		p.Subject = fmt.Sprintf("%s… %.4x", safetext.Truncate(safe, maxSubject-16), sha256.Sum256([]byte(safe)))
	} else {
		p.Subject = safe
	}
	p.Text, p.AnonymousText = safeText(p.Text), safeText(p.AnonymousText)
	p.Remedy = cmp.Or(p.Remedy, p.Kind.Describe().Remedy)
}

func safeText(text string) string {
	text = safetext.Valid(safetext.Redact(text))
	if len(text) > maxText { // keep the end too, because a text states the cause after the names
		text = safetext.Truncate(text, maxText/2) + "…" + safetext.Valid(text[len(text)-maxText/4:])
	}
	return text
}

type key struct {
	kind           Kind
	subject, owner string
}

func (p *Problem) key() key { return key{p.Kind, p.Subject, p.Owner} }

// compare orders problems by severity, and then from cause to symptom.
func compare(a, b Problem) int {
	return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(a.Kind.Rank(), b.Kind.Rank()), cmp.Compare(a.Omitted, b.Omitted), cmp.Compare(a.Subject, b.Subject))
}

// bound sorts problems, drops those of severity Normal, and keeps only the most severe of
// duplicates. It replaces the problems beyond MaxOfKind by one summary entry for each kind and
// severity.
func bound(all []Problem) (kept []Problem) {
	slices.SortStableFunc(all, compare)
	seen := map[key]bool{}
	all = slices.DeleteFunc(all, func(p Problem) bool {
		repeated := seen[p.key()] && p.Omitted == 0
		seen[p.key()] = true
		return repeated || p.Severity == Normal
	})
	sortFairly(all)
	counts, rest := map[Kind]int{}, map[key]Problem{}
	for _, p := range all {
		if p.Omitted == 0 && counts[p.Kind] < MaxOfKind {
			counts[p.Kind]++
			kept = append(kept, p)
			continue
		}
		k := key{kind: p.Kind, subject: "more of severity " + p.Severity.String()}
		rest[k] = Problem{Kind: p.Kind, Severity: p.Severity, Subject: k.subject, Since: p.Since, Last: p.Last, Omitted: rest[k].Omitted + max(p.Omitted, 1)}
	}
	for _, p := range rest {
		p.Text = fmt.Sprintf("%d more problems of the kind %s are not listed", p.Omitted, p.Kind)
		kept = append(kept, p.Advising(p.Kind.Describe().Remedy))
	}
	slices.SortStableFunc(kept, compare)
	return kept
}

// sortFairly interleaves the problems of the address spaces round-robin within each kind, so that
// no tenant crowds out another. Each space's most severe problems come first.
func sortFairly(all []Problem) {
	slices.SortStableFunc(all, func(a, b Problem) int { return cmp.Compare(b.Severity, a.Severity) })
	var rounds [][]Problem
	turns := map[key]int{}
	for _, p := range all {
		space := key{kind: p.Kind, owner: p.Owner[:strings.IndexByte(p.Owner, '/')+1]}
		if turns[space] == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[turns[space]] = append(rounds[turns[space]], p)
		turns[space]++
	}
	copy(all, slices.Concat(rounds...))
}
