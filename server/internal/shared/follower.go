package shared

import (
	"cmp"
	"slices"
	"time"

	"qdrouter/internal/timing"
)

const (
	// askInterval is the time between a source's answer and the next request. With two sources, an
	// unchanged text then costs a follower about 1 MB a day.
	askInterval = 2 * time.Minute
	// silenceLimit is the time without an answer after which a source is listed as a problem.
	silenceLimit = 30 * time.Second
)

var (
	// retry has the pauses between unanswered requests. They do not grow while the follower has no text.
	retry = timing.Backoff{First: time.Second, Max: 30 * time.Second}
	// refetch has the pauses between fetches. They are longer, because a text may take long on a slow link.
	refetch = timing.Backoff{First: 5 * time.Second, Max: askInterval}
)

// A Follower decides when a router asks its sources, and which text it takes.
type Follower struct {
	// Role selects the wording of the problems.
	Role Role

	held    Version
	sources []*sourceState

	fetchAt       time.Time     // the earliest time of the next request for a text
	fetchPause    time.Duration // the pause before fetchAt
	fetchingSince time.Time     // the time of the first fetch since the last text arrived; zero = none
	fetches       int           // the number of fetches since the last text arrived
}

// A Role is the part that a follower has in a roster.
type Role uint8

// The roles.
const (
	Unlisted Role = iota // the router has no roster section
	Site
	Hub
)

// A sourceState is what a follower knows of one source.
type sourceState struct {
	id          string
	offered     Version // the version in the source's last answer
	refusal     Refusal // the follower's last refusal of a text that the source has offered
	askAt       time.Time
	pause       time.Duration // the pause before askAt, if the last request is unanswered
	silentSince time.Time     // the time of the oldest unanswered request; zero = none
}

// A Refusal says why a follower does not apply a text.
type Refusal struct {
	Version
	Conflict bool // the text is valid, but conflicts with the router's running entities
	Reason   string
}

// NewFollower returns a follower of the routers with these ids. It has applied held.
func NewFollower(sources []string, held Version) *Follower {
	f := &Follower{held: held}
	f.SetSources(sources)
	return f
}

// SetSources replaces the sources, and keeps what is known of those that stay.
func (f *Follower) SetSources(ids []string) {
	former := f.sources
	f.sources = nil
	for _, id := range ids {
		if i := slices.IndexFunc(former, func(s *sourceState) bool { return s.id == id }); i >= 0 {
			f.sources = append(f.sources, former[i])
		} else {
			f.sources = append(f.sources, &sourceState{id: id})
		}
	}
}

// HasSource reports whether the router with this id is a source.
func (f *Follower) HasSource(id string) bool {
	return slices.ContainsFunc(f.sources, func(s *sourceState) bool { return s.id == id })
}

// Held returns the version in force. That of an excerpt has the highest serial under which a source has offered it.
func (f *Follower) Held() Version { return f.held }

// HighestSerial returns the highest serial that the follower has, or that a source has offered.
func (f *Follower) HighestSerial() int64 {
	highest := f.held.Serial
	for _, s := range f.sources {
		highest = max(highest, s.offered.Serial)
	}
	return highest
}

// Ahead returns the id of a source that still answers, and has a newer text that the follower will fetch, or "".
func (f *Follower) Ahead(now time.Time) string {
	for _, s := range f.sources {
		if f.Wants(s.offered) && s.silentFor(now) < refetch.First {
			return s.id
		}
	}
	return ""
}

// WinsTie reports whether a source offers another text under the follower's serial, whose digest is lower. A hub
// then raises the serial of its own text, so that every router prefers it.
func (f *Follower) WinsTie() bool {
	return f.HighestSerial() == f.held.Serial && slices.ContainsFunc(f.sources, func(s *sourceState) bool {
		return s.offered.Serial == f.held.Serial && s.offered.Digest < f.held.Digest
	})
}

// ForgetOffers forgets what the sources have offered, until they answer again.
func (f *Follower) ForgetOffers() {
	for _, s := range f.sources {
		s.offered = Version{}
	}
}

// AskSoon makes the follower ask a source at once, if that says that it has a higher serial than it has offered, or no text.
func (f *Follower) AskSoon(source string, serial int64) {
	for _, s := range f.sources {
		if s.id == source && (serial > s.offered.Serial || (serial == 0 && f.held.Serial > 0)) {
			s.askAt, s.pause = time.Time{}, 0
		}
	}
}

// An Ask is a request that is due.
type Ask struct {
	Source    string
	WantsText bool
}

// Due returns the requests to send now.
func (f *Follower) Due(now time.Time) (asks []Ask) {
	fetchFrom := f.nextFetch(now)
	for _, s := range f.sources {
		if s != fetchFrom && now.Before(s.askAt) {
			continue
		}
		s.pause = retry.Next(s.pause)
		if f.held.Serial == 0 {
			s.pause = retry.First
		}
		s.askAt, s.silentSince = now.Add(s.pause), cmp.Or(s.silentSince, now)
		asks = append(asks, Ask{s.id, s == fetchFrom})
	}
	return asks
}

// nextFetch returns the source to ask for its text now, or nil. It starts with the highest serial,
// and then tries the other sources in turn, because that one may have stopped.
func (f *Follower) nextFetch(now time.Time) *sourceState {
	newer := slices.DeleteFunc(slices.Clone(f.sources), func(s *sourceState) bool { return !f.Wants(s.offered) })
	if len(newer) == 0 || now.Before(f.fetchAt) {
		return nil
	}
	slices.SortStableFunc(newer, func(a, b *sourceState) int { return cmp.Compare(b.offered.Serial, a.offered.Serial) })
	next := newer[f.fetches%len(newer)]
	f.fetches, f.fetchingSince = f.fetches+1, cmp.Or(f.fetchingSince, now)
	f.fetchPause = refetch.Next(f.fetchPause)
	f.fetchAt = now.Add(f.fetchPause)
	return next
}

// Wants reports whether the follower would take a text: its serial is higher, and it was not refused.
func (f *Follower) Wants(v Version) bool {
	return v.Serial > f.held.Serial && !slices.ContainsFunc(f.sources, func(s *sourceState) bool { return s.refusal.Version == v })
}

// Heard records a source's message. The source repeats an announcement until it gets a request.
func (f *Follower) Heard(r *Reply, now time.Time) {
	for _, s := range f.sources {
		if s.id != r.Source {
			continue
		}
		if s.silentFor(now) >= refetch.First { // a fetch was probably lost in the same outage
			f.allowFetch()
		}
		s.offered, s.silentSince, s.pause, s.askAt = r.Version, time.Time{}, 0, now.Add(askInterval)
		if r.IsExcerpt && r.Digest == f.held.Digest {
			f.held.Serial = max(f.held.Serial, r.Serial)
		}
		if r.Announcement {
			s.askAt = now
		}
	}
}

func (s *sourceState) silentFor(now time.Time) time.Duration {
	return now.Sub(cmp.Or(s.silentSince, now))
}

func (f *Follower) allowFetch() { f.fetchAt, f.fetchPause, f.fetches = time.Time{}, 0, 0 }

// Applied records that a text is in force.
func (f *Follower) Applied(v Version) {
	if v.Digest == f.held.Digest {
		v.Serial = max(v.Serial, f.held.Serial)
	}
	f.held, f.fetchingSince = v, time.Time{}
	f.allowFetch()
}

// Refused records that the router cannot apply a source's text, which is then not fetched again.
func (f *Follower) Refused(source string, r Refusal) {
	for _, s := range f.sources {
		if s.id == source || s.offered == r.Version {
			s.refusal = r
		}
	}
	f.fetchingSince = time.Time{}
	f.allowFetch()
}

// Reconnected makes the follower ask at once. A source that has restarted no longer knows its
// followers, and would not announce its text.
func (f *Follower) Reconnected() {
	for _, s := range f.sources {
		s.askAt, s.pause = time.Time{}, 0
	}
}

// Reconsider makes the follower try the refused texts again, after its own file has been reloaded.
func (f *Follower) Reconsider() {
	for _, s := range f.sources {
		s.refusal = Refusal{}
	}
	f.Reconnected()
}

// Refusal returns the refusal of the newest text that is still offered, and newer than the one in
// force. It returns the zero value if there is none.
func (f *Follower) Refusal() (newest Refusal) {
	for _, s := range f.sources {
		if s.refusal.Version == s.offered && s.offered.Serial > max(f.held.Serial, newest.Serial) {
			newest = s.refusal
		}
	}
	return newest
}
