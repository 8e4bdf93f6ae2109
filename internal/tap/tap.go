// Package tap records the deliveries of an address for an operator who watches it (MG 4.15).
//
// A router has one [Set] of taps. Its readers ask each [Tap] whether it watches a message's address,
// and report the message's end. The management agent opens a tap, and takes its lines whenever the
// client asks. Nothing here blocks on that client: a tap that is full skips lines and counts them.
// Package management/client/feed is the client's side.
package tap

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Limits of taps (docs/reference/details/limits.md).
const (
	// Lease is the time after which a tap ends unless its client takes the lines.
	Lease = 15 * time.Second

	maxTaps          = 16 // at one router, beside those of tenants; half of them are reserved for operators
	maxTapsPerTenant = 4
	maxTenantTaps    = 32 // of all tenants together
	maxTapsPerUser   = 4
	maxLines         = 500  // lines that wait for the client
	maxBegun         = 2000 // messages that are examined between two readings by the client
	maxOpen          = 5000 // examined messages that have not ended
	maxReplies       = 1000 // reply addresses in each of the two generations that a tap remembers
)

// The management operations of a tap's client, beside CREATE and DELETE.
const (
	EntityType = "tap"
	GetLines   = "GET-LINES"
)

// A Selection says what a tap shows.
type Selection struct {
	Address  string   // the full name of an address, queue or topic
	Replies  bool     // the messages to the reply addresses of those messages are shown too
	Bodies   bool     // lines have the application properties and the start of the body
	Outcomes []string // some of allOutcomes; empty = all
}

// Selects reports whether the selection includes a line's outcome.
func (s *Selection) Selects(l *Line) bool {
	return len(s.Outcomes) == 0 || slices.Contains(s.Outcomes, l.Outcome)
}

// ParseOutcomes splits a list of outcomes that are separated by commas.
func ParseOutcomes(list string) (outcomes []string, err error) {
	for word := range strings.SplitSeq(list, ",") {
		word = strings.ToLower(strings.TrimSpace(word))
		if !slices.Contains(allOutcomes, word) {
			return nil, fmt.Errorf("%q is not an outcome: choose from %s", word, strings.Join(allOutcomes, ", "))
		}
		if !slices.Contains(outcomes, word) {
			outcomes = append(outcomes, word)
		}
	}
	return outcomes, nil
}

// An Owner is the client of a tap. Only an equal Owner may take its lines.
type Owner struct {
	User       string
	Space      string // the address space of the client's tenant, within which taps are named and counted; "" = none
	Connection uint64 // the client's connection; 0 if the client is at another router
	IsOperator bool   // the client may watch every address
}

// A Tap collects the lines of one selection for one client.
type Tap struct {
	Selection
	Name  string
	Owner Owner

	allows  func(name string) bool
	begun   atomic.Int32
	open    atomic.Int32
	skipped atomic.Uint64
	lease   *time.Timer

	mu      sync.RWMutex
	lines   []Line
	replies [2]map[string]struct{} // the reply addresses, in the current and the previous generation
}

// Watches reports whether the tap shows the messages of a full name, and whether it does so only
// because that is a reply address. A topic includes its declared subscriptions.
func (t *Tap) Watches(name string) (watches, isReply bool) {
	if rest, ok := strings.CutPrefix(name, t.Address); ok && (rest == "" || (strings.HasPrefix(rest, "::") && t.allows(name))) {
		return true, false
	}
	if !t.Replies {
		return false, false
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	_, isNew := t.replies[0][name]
	_, isOld := t.replies[1][name]
	return isNew || isOld, true
}

// Follow makes the tap watch a reply address, if it follows replies and its client may watch that
// address. The sender of a message chooses the name, and so must not widen the client's rights.
func (t *Tap) Follow(name string) {
	if !t.Replies || name == "" || len(name) > maxField || !t.allows(name) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.replies[0] == nil || len(t.replies[0]) == maxReplies {
		t.replies = [2]map[string]struct{}{{}, t.replies[0]}
	}
	t.replies[0][name] = struct{}{}
}

// Begin reports whether the tap has space to examine another message, and otherwise counts that
// message as skipped. After true, the caller must call End once.
func (t *Tap) Begin() bool {
	if t.begun.Load() >= maxBegun || t.open.Load() >= maxOpen {
		t.skipped.Add(1)
		return false
	}
	t.begun.Add(1)
	t.open.Add(1)
	return true
}

// End records the line of a message that has ended. A line with another outcome than the selected
// ones is kept only while there is much space, and only if it names the sender of a message that may
// get another outcome elsewhere.
func (t *Tap) End(l *Line) {
	t.open.Add(-1)
	t.mu.Lock()
	defer t.mu.Unlock()
	switch isSelected := t.Selects(l); {
	case isSelected && len(t.lines) == maxLines:
		t.skipped.Add(1)
	case isSelected, (l.Sender != nil || l.Forwarder != "") && (l.ToQueue || len(l.Onward) > 0) && len(t.lines) < maxLines/2:
		t.lines = append(t.lines, *l)
	}
}

// Take returns the lines and the number of skipped messages since the previous call, and renews the
// lease.
func (t *Tap) Take() (lines []Line, skipped uint64) {
	t.lease.Reset(Lease)
	t.mu.Lock()
	defer t.mu.Unlock()
	lines, t.lines = t.lines, nil
	t.begun.Store(0)
	return lines, t.skipped.Swap(0)
}

// A Set holds the taps of one router. The zero value is empty.
type Set struct {
	mu   sync.Mutex // serializes the changes of taps
	taps atomic.Pointer[[]*Tap]
}

// All returns the open taps, oldest first. The caller must not change the result.
func (s *Set) All() []*Tap {
	if all := s.taps.Load(); all != nil {
		return *all
	}
	return nil
}

// Identity returns the name of the tap after its tenant's address space.
func (t *Tap) Identity() string { return t.Owner.Space + t.Name }

// Find returns the tap that has a name within an address space, or nil.
func (s *Set) Find(space, name string) *Tap {
	all := s.All()
	if i := slices.IndexFunc(all, func(t *Tap) bool { return t.Owner.Space == space && t.Name == name }); i >= 0 {
		return all[i]
	}
	return nil
}

// The reasons why Open refuses a tap.
var (
	errNameInUse   = errors.New("a tap of that name exists")
	errUserLimit   = fmt.Errorf("a user may have %d taps at a router", maxTapsPerUser)
	errLimit       = fmt.Errorf("a router has at most %d taps, of which restricted users may have %d", maxTaps, maxTaps/2)
	errTenantLimit = fmt.Errorf("a tenant may have %d taps at a router, and all tenants together %d", maxTapsPerTenant, maxTenantTaps)
)

// Open adds a tap, which ends with its lease. allows reports whether the owner may watch a full
// name; any goroutine may call it.
func (s *Set) Open(name string, what Selection, owner Owner, allows func(name string) bool) (*Tap, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Find(owner.Space, name) != nil {
		return nil, errNameInUse
	}
	if err := s.checkLimits(owner); err != nil {
		return nil, err
	}
	t := &Tap{Selection: what, Name: name, Owner: owner, allows: allows}
	t.lease = time.AfterFunc(Lease, func() { s.Close(t) })
	all := append(slices.Clone(s.All()), t)
	s.taps.Store(&all)
	return t, nil
}

// checkLimits returns why an owner may have no further tap, or nil.
func (s *Set) checkLimits(owner Owner) error {
	var ofUser, ofSpace, restricted, ofTenants int
	for _, t := range s.All() {
		if t.Owner.Space != "" {
			ofTenants++
		}
		if t.Owner.Space != owner.Space {
			continue
		}
		ofSpace++
		if t.Owner.User == owner.User && t.Owner.IsOperator == owner.IsOperator {
			ofUser++
		}
		if !t.Owner.IsOperator {
			restricted++
		}
	}
	switch {
	case ofUser >= maxTapsPerUser:
		return errUserLimit
	case owner.Space != "" && (ofSpace >= maxTapsPerTenant || ofTenants >= maxTenantTaps):
		return errTenantLimit
	case ofSpace >= maxTaps || (!owner.IsOperator && restricted >= maxTaps/2):
		return errLimit
	}
	return nil
}

// Close ends a tap, unless it has ended.
func (s *Set) Close(t *Tap) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t.lease.Stop()
	rest := slices.DeleteFunc(slices.Clone(s.All()), func(other *Tap) bool { return other == t })
	s.taps.Store(&rest)
}
