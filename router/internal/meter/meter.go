// Package meter measures the use of a connection between routers, and decides whether it is the
// limit for its users (MG 7.10). The connection is busy while a message waits only for the network.
// Times are in nanoseconds.
package meter

import "time"

const (
	// period is the length of one measuring interval, whose counts a tally holds. A reading covers
	// the current interval and the previous one.
	period = int64(3 * time.Second)
	// maxUsers bounds the users that a tally tracks individually. Further users count only in the
	// totals.
	maxUsers = 256
	// longWait is the delay from which a user counts as limited by the connection. A user with
	// little traffic waits less, unless the network is too slow even for that user.
	longWait = 250 * time.Millisecond
)

type use struct{ bytes, wait int64 }

type tally[U comparable] struct {
	sent, received, busy, wait int64
	users                      map[U]use
}

// A Meter measures one connection, whose users are of type U.
type Meter[U comparable] struct {
	previous, current tally[U]
	began, now        int64
	sent, received    int64 // bytes since the connection opened
	busy              bool
	busySince         int64
}

// New returns the meter of a connection that opens now.
func New[U comparable](now int64) *Meter[U] { return &Meter[U]{began: now, now: now} }

// Advance sets the time of the calls that follow. It ignores an earlier time.
func (m *Meter[U]) Advance(now int64) {
	m.now = max(m.now, now-3*period) // skip the intervals that no reading covers
	for m.now < now {
		left := period - (m.now-m.began)%period
		step := min(left, now-m.now)
		m.now += step
		if m.busy {
			m.current.busy += step
		}
		if step == left {
			spare := m.previous.users
			if len(m.current.users) == 0 {
				spare = nil
			}
			clear(spare)
			m.previous, m.current = m.current, tally[U]{users: spare}
		}
	}
}

// Count records bytes that were written and read.
func (m *Meter[U]) Count(sent, received int64) {
	m.sent, m.received = m.sent+sent, m.received+received
	m.current.sent, m.current.received = m.current.sent+sent, m.current.received+received
}

// SetBusy records whether a message waits for the network.
func (m *Meter[U]) SetBusy(busy bool) {
	if !m.busy {
		m.busySince = m.now
	}
	m.busy = busy
}

// IsBusy reports whether a message waits for the network, as last set by SetBusy.
func (m *Meter[U]) IsBusy() bool { return m.busy }

// Waited records that bytes of a user are sent after waiting since arrival. Only the time since the
// connection became busy counts, because any earlier wait had another cause.
func (m *Meter[U]) Waited(user U, bytes int, arrival int64) {
	t, wait := &m.current, m.now-max(arrival, m.busySince)
	t.wait = max(t.wait, wait)
	if t.users == nil {
		t.users = map[U]use{}
	}
	if u, known := t.users[user]; known || len(t.users) < maxUsers {
		t.users[user] = use{u.bytes + int64(bytes), max(u.wait, wait)}
	}
}

// A Reading describes the last few seconds. Rates are in bytes a second.
type Reading[U comparable] struct {
	Sent, Received        int64 // bytes since the connection opened
	SendRate, ReceiveRate int64
	Wait                  time.Duration // the longest time that a message has waited for the network
	Saturated             bool          // the connection sends, and has been busy for most of the time
	Users                 map[U]Share   // each user's part of the traffic; nil unless Saturated is set
}

// A Share is one user's part of a saturated connection.
type Share struct {
	Rate    int64
	Limited bool // the user has at least a tenth of the throughput, or has waited for longWait
}

// Read returns the present reading.
func (m *Meter[U]) Read() Reading[U] {
	a, b, age := &m.previous, &m.current, m.now-m.began
	span := max(min(age, period+age%period), int64(time.Second))
	rate := func(bytes int64) int64 { return int64(float64(bytes) / time.Duration(span).Seconds()) }
	r := Reading[U]{
		Sent: m.sent, Received: m.received, SendRate: rate(a.sent + b.sent), ReceiveRate: rate(a.received + b.received),
		Wait: time.Duration(max(a.wait, b.wait)), Saturated: a.sent+b.sent > 0 && a.busy+b.busy > span/2,
	}
	if !r.Saturated {
		return r
	}
	var all int64 // more than was sent, if the connection is compressed
	for _, t := range []*tally[U]{a, b} {
		for _, u := range t.users {
			all += u.bytes
		}
	}
	r.Users = map[U]Share{}
	for _, t := range []*tally[U]{a, b} {
		for user := range t.users {
			x, y := a.users[user], b.users[user]
			own := rate(x.bytes + y.bytes)
			r.Users[user] = Share{own, own >= max(r.SendRate, rate(all))/10 || time.Duration(max(x.wait, y.wait)) >= longWait}
		}
	}
	return r
}
