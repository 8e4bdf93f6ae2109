package queue

// LongestTTL bounds DefaultTTL and MaxTTL: 100 years, in milliseconds.
const LongestTTL = 100 * 365 * 24 * 3600 * 1000

// MaxDiscardHops is how many queues are followed in the search for a loop of dead-letter or expiry
// addresses.
const MaxDiscardHops = 32

// SetsTTL reports whether the queue gives a TTL to messages that have none.
func (d *Definition) SetsTTL() bool { return d.DefaultTTL > 0 || d.MaxTTL > 0 }

// LimitTTL applies DefaultTTL and MaxTTL to a new message. Both count from its arrival, or from its
// due time if it is delayed, so that the queue's settings never expire a message before it can be
// delivered.
func (d *Definition) LimitTTL(m *Message) {
	if !d.SetsTTL() {
		return
	}
	start := max(m.Arrived, m.Due())
	own := start == m.Arrived || m.Origins&OwnDue != 0
	if m.Expires == 0 && d.DefaultTTL > 0 {
		m.SetExpiry(start+d.DefaultTTL, own)
	}
	if d.MaxTTL > 0 && (m.Expires == 0 || m.Expires > start+d.MaxTTL) {
		m.SetExpiry(start+d.MaxTTL, own)
	}
}
