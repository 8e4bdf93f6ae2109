package broker

// A topic with many subscriptions publishes each message in a background job. If the subscriptions
// delivered after each job, every receipt would need a write, an acknowledgement and a dequeue of its
// own. So while further messages wait for the job, the subscriptions deliver only after every maxBurst
// of them. A lone message is not delayed.

const maxBurst = 32

// A burst is a series of publishes to one topic, whose copies are delivered together.
type burst struct {
	jobs  int     // the jobs that have ended during the burst
	held  []*node // the subscriptions that wait for its end
	ended bool
}

// holdForBurst makes the subscriptions of a publish wait for the topic's next ones, if they are many
// and further messages wait. A subscription that has waited for one burst delivers before it joins
// another.
func (t *topic) holdForBurst(k *core, n *node, subscriptions []*node) {
	if !t.hasJob || len(subscriptions) <= k.workQuantum || len(n.parked.messages) == 0 {
		return
	}
	if t.burst == nil {
		t.burst = &burst{}
	}
	for _, s := range subscriptions {
		if s.subscription.burst == nil {
			s.subscription.burst, t.burst.held = t.burst, append(t.burst.held, s)
		}
	}
}

// continueBurst is called after each job of the topic. It ends the burst if that is long enough, or
// if no job follows.
func (t *topic) continueBurst(k *core) {
	b := t.burst
	if b == nil {
		return
	}
	if b.jobs++; t.hasJob && b.jobs < maxBurst {
		return
	}
	for _, s := range b.held {
		if !s.q.Gone() {
			s.deferService(k)
		}
	}
	t.burst, b.held, b.ended = nil, nil, true
}

// awaitsBurst reports whether the subscription must not deliver yet. One that is half full does not
// wait, because the rest of the burst could make it lose messages. s may be nil.
func (s *subscription) awaitsBurst() bool {
	if s == nil || s.burst == nil {
		return false
	}
	if s.burst.ended {
		s.burst = nil
		return false
	}
	d, stats := s.n.q.Definition, s.n.q.Stats()
	return (d.MaxCount == 0 || 2*stats.Count < d.MaxCount) && (d.MaxSize == 0 || 2*stats.Size < d.MaxSize)
}
