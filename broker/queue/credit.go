package queue

import "slices"

// A Budget shares the room of a queue among its senders as link credit, so that what they may send always fits:
// nothing is refused for a limit by number of messages. Its zero value has no senders.
//
// Credit that is taken back (AMQP 1.0 part 2 §2.6.7 lets a receiver do so) may have been used already by messages
// that are on their way. Its room stays reserved until the peer says that it knows, or has had ten seconds for that:
// not every client answers.
//
// Some clients reckon without sign, and take credit that is taken back while messages are under way for endless. So that of a
// stopped queue is taken back from each sender when nothing has come from it for a while; until then its messages are to be
// left without an outcome, which ends what it sends by itself.
type Budget struct {
	// Overcommit gives every sender credit while the queue has space, however much credit the others hold. A message
	// within credit may then find the queue full, and the caller has to keep it until there is space.
	Overcommit bool

	active   int64 // senders that have sent recently
	full     bool  // the last Balance found no space
	senders  []*Sender
	waiting  line  // for more credit
	idlers   line  // for credit, after they had some and did not use it
	probes   int64 // idlers that have one again
	reserved int64 // messages that senders may have sent, or may yet send
	taken    int64 // of them, by credit that was taken back
	stopped  bool
	looked   int64 // when idle senders were last looked for
}

// A Sender is one link that puts messages into the queue. Counts are the link's delivery-count, which is a serial
// number.
type Sender struct {
	Capacity int64 // how many messages it may have under way: credit, and what is not settled yet

	deliveryCount uint32
	limit         uint32 // the delivery-count up to which it has credit
	window        int64  // the most credit it gets at a time
	active        bool   // it has sent recently
	unsettled     int64
	reserved      int64 // messages that may still come, by whatever it was told
	asked         int   // how often credit was taken back without an answer yet
	since         int64 // when it last got, used or lost credit
	idle          bool  // it did not use its credit in time, and nothing came since
	waits         bool
	at            int // in Budget.senders
	attached      bool
}

const (
	quiet      = 200   // milliseconds after which a sender is taken to have nothing under way
	idleCredit = 1000  // milliseconds after which unused credit goes to who waits for some
	noAnswer   = 10000 // milliseconds after which a peer is taken to know that its credit was taken back
)

// Credit is the link-credit to tell the peer, beside the delivery-count.
func (s *Sender) Credit() uint32 { return uint32(s.credit()) }

// Unsettled is how many of its messages have no outcome yet.
func (s *Sender) Unsettled() int64 { return s.unsettled }

func (s *Sender) credit() int64 { return int64(max(0, int32(s.limit-s.deliveryCount))) }

// wants is how much more credit the sender could use.
func (s *Sender) wants() int64 { return min(s.window, s.Capacity-s.unsettled) - s.credit() }

// Attach adds a sender, without credit, at the initial delivery-count of its link.
func (g *Budget) Attach(s *Sender, deliveryCount uint32, now int64) {
	*s = Sender{Capacity: s.Capacity, window: s.Capacity, deliveryCount: deliveryCount, limit: deliveryCount, since: now, at: len(g.senders), attached: true}
	g.senders = append(g.senders, s)
	g.queue(s)
}

// Detach ends that; nothing more comes from s.
func (g *Budget) Detach(s *Sender) {
	if !s.attached {
		return
	}
	last := len(g.senders) - 1
	g.senders[s.at], g.senders[last].at = g.senders[last], s.at
	g.senders[last] = nil
	g.senders = g.senders[:last]
	g.count(s, -1)
	g.setActive(s, false)
	if s.waits {
		g.waiting.remove(s)
		g.idlers.remove(s)
	}
	s.attached = false
}

// Received notes that a message came from s. Its room is that of the queue from now on.
func (g *Budget) Received(s *Sender, now int64) {
	s.unsettled++
	s.since = now
	g.setIdle(s, false)
	g.setActive(s, true)
	g.used(s, 1)
}

// Settled notes that n of them were settled.
func (g *Budget) Settled(s *Sender, n int64) {
	s.unsettled -= n
	g.queue(s)
}

// Heard takes in a flow of the peer: its delivery-count and link-credit.
func (g *Budget) Heard(s *Sender, deliveryCount, linkCredit uint32) {
	if n := int32(deliveryCount - s.deliveryCount); n > 0 { // it was drained
		g.used(s, n)
	}
	if s.asked > 0 {
		s.asked--
	}
	if s.asked == 0 && deliveryCount+linkCredit == s.limit {
		g.tell(s, s.limit, s.credit())
	}
}

// Reserved is how many messages may still come by what senders were told.
func (g *Budget) Reserved() int64 { return g.reserved }

// Waits reports whether a sender waits for credit, or is to lose some: then Balance is to be called now and then too.
func (g *Budget) Waits() bool {
	if g.stopped {
		return g.reserved > g.taken
	}
	return g.waiting.len()+g.idlers.len() > 0 || g.full && g.issued() > 0
}

// Balance appends the senders whose credit has changed: each is to get a flow with its Credit, and with echo where that
// is 0. It is to be called when messages came, went or were settled, and says at once when there is nothing to do. room
// is that of the queue, stopped whether its senders have to wait.
func (g *Budget) Balance(b []*Sender, room int64, stopped bool, now int64) []*Sender {
	if stopped {
		if !g.stopped || now-g.looked >= quiet {
			g.stopped, g.looked = true, now
			for _, s := range g.senders {
				if now-s.since >= quiet {
					b = g.revoke(b, s, now)
				}
			}
		}
		return b
	}
	g.stopped = false
	if g.Overcommit {
		return g.overcommit(b, room, now)
	}
	b = g.grant(b, room, now)
	if g.Waits() && now-g.looked >= idleCredit {
		g.looked = now
		b = g.reclaim(b, now)
	}
	return b
}

// grant gives each sender that waits its share of what is free. Idlers get a single message, and all of them no more
// than half of the room.
func (g *Budget) grant(b []*Sender, room, now int64) []*Sender {
	for n := g.waiting.len(); n > 0 && (room > g.reserved || g.taken > 0); n-- {
		s := g.waiting.pop()
		if s.idle {
			s.waits = false
			g.queue(s)
			continue
		}
		free := max(0, room-g.reserved)
		share := free / int64(n)
		if free > 0 {
			share = max(1, share)
		}
		// What was taken back from s has its room still.
		b = g.give(b, s, min(s.wants(), share+s.reserved-s.credit()), now)
	}
	for n := g.idlers.len(); n > 0 && room > g.reserved && g.probes < max(1, room/2); n-- {
		b = g.give(b, g.idlers.pop(), 1, now)
	}
	return b
}

func (g *Budget) give(b []*Sender, s *Sender, more, now int64) []*Sender {
	s.waits = false
	if more > 0 {
		credit := s.credit() + more
		g.tell(s, s.deliveryCount+uint32(credit), max(s.reserved, credit))
		s.since = now
		b = append(b, s)
	}
	g.queue(s)
	return b
}

// reclaim takes back what idle senders have when another has nothing.
func (g *Budget) reclaim(b []*Sender, now int64) []*Sender {
	waiting := g.waiting.senders[g.waiting.first:]
	if g.idlers.len() == 0 && !slices.ContainsFunc(waiting, func(s *Sender) bool { return s.credit() == 0 }) {
		return b
	}
	for _, s := range g.senders {
		if s.asked > 0 && now-s.since >= noAnswer {
			s.asked = 0
			g.tell(s, s.limit, s.credit())
		}
		if now-s.since >= idleCredit && s.credit() > 0 {
			g.setIdle(s, true)
			b = g.revoke(b, s, now)
		}
	}
	return b
}

// revoke takes back what credit s has; it waits for other.
func (g *Budget) revoke(b []*Sender, s *Sender, now int64) []*Sender {
	if s.credit() > 0 {
		g.tell(s, s.deliveryCount, s.reserved)
		s.asked++
		s.since = now
		b = append(b, s)
	}
	g.queue(s)
	return b
}

// queue lets s wait for credit when it has none, or has used half of what it may have.
func (g *Budget) queue(s *Sender) {
	n := s.wants()
	switch {
	case s.waits || !s.attached || n <= 0:
	case s.idle && s.credit() == 0:
		s.waits = true
		g.idlers.push(s)
	case !s.idle && (2*n >= s.window || s.credit() == 0):
		s.waits = true
		g.waiting.push(s)
	}
}

func (g *Budget) setIdle(s *Sender, idle bool) {
	if s.idle != idle {
		g.count(s, -1)
		s.idle = idle
		g.count(s, 1)
	}
}

// used moves the delivery-count of s on.
func (g *Budget) used(s *Sender, n int32) {
	g.count(s, -1)
	s.deliveryCount += uint32(n)
	s.reserved = max(0, s.reserved-int64(n))
	g.count(s, 1)
	g.queue(s)
}

// tell notes what s is told, and how many messages may come from it by that and by what it was told before.
func (g *Budget) tell(s *Sender, limit uint32, reserved int64) {
	g.count(s, -1)
	s.limit, s.reserved = limit, reserved
	g.count(s, 1)
}

func (g *Budget) count(s *Sender, sign int64) {
	g.reserved += sign * s.reserved
	g.taken += sign * (s.reserved - s.credit())
	if s.idle && s.credit() > 0 {
		g.probes += sign
	}
}

// line is senders in the order in which they came.
type line struct {
	senders []*Sender
	first   int
}

func (l *line) len() int { return len(l.senders) - l.first }

func (l *line) push(s *Sender) {
	if len(l.senders) == cap(l.senders) && l.first > len(l.senders)/2 {
		n := copy(l.senders, l.senders[l.first:])
		clear(l.senders[n:])
		l.senders, l.first = l.senders[:n], 0
	}
	l.senders = append(l.senders, s)
}

func (l *line) pop() *Sender {
	s := l.senders[l.first]
	l.senders[l.first] = nil
	if l.first++; l.first == len(l.senders) {
		l.senders, l.first = l.senders[:0], 0
	}
	return s
}

func (l *line) remove(s *Sender) {
	if i := slices.Index(l.senders, s); i >= 0 {
		l.senders = slices.Delete(l.senders, i, i+1)
	}
}
