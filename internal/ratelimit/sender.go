package ratelimit

import (
	"container/list"
	"math"
	"time"

	"qdrouter/amqp"
)

const (
	// quantum is the time's worth of credit that a link gets while its user is at the limit.
	quantum = 20 * time.Millisecond
	// Beyond its share of the savings, a link gets at most growth times the messages since its last grant, and what it sends in horizon at
	// that pace. So many links together hold little more than their user may send.
	growth  = 3
	horizon = time.Second

	// Before its first message, a link is assumed to send assumedSize bytes, or so few that assumedRate messages fit into a second.
	assumedSize = 64 << 10
	assumedRate = 16

	// usualCredit is the default credit of a link without a limit.
	usualCredit = 250
	// maxCredit bounds a grant, and what a link keeps of the credit that it had without a limit.
	maxCredit = 1 << 14
)

// A sender is a limited link on which the peer sends. Its credit is not revoked: libraries discard what they have buffered for it when the
// application closes, and some mistake revoked credit for unlimited credit.
type sender struct {
	link    *amqp.Link
	ceiling amqp.Serial
	rates   sendingRates // for which its credit is meant
	free    int32        // messages that are not charged, because their credit is from other rates

	window    int32 // the credit at the last grant
	grantedAt time.Time
	messages  int  // since then
	drained   bool // the peer has given up its credit since then

	largest  int  // bytes of the largest recent message; 0 = unknown
	arriving bool // a message is incomplete
	size     int  // its bytes so far

	hasSent     bool
	hasShare    bool // it counts in Account.senders
	hasLoan     bool // see lendFirstAnswer
	coordinator bool // the link carries the commands of transactions
	declared    bool // the latest of them is a declare

	drain drainProgress

	transactedSender

	ticket  ticket
	waiting *list.Element // in Limiter.waiting, or nil
	slowed  slowdown
}

// A slowdown is the latest wait of a link or connection.
type slowdown struct {
	at time.Time
	by Kind
}

// credit returns how many messages the ceiling still allows. It is negative if the peer has exceeded it.
func (s *sender) credit() int32 { return s.ceiling.Diff(s.link.Received()) }

func (s *sender) needsCredit() bool { return !s.arriving && s.credit() <= s.window/2 }

// allow gives the link at least that much credit.
func (s *sender) allow(credit int32) {
	if to := s.link.Received() + amqp.Serial(credit); s.ceiling.Before(to) {
		s.ceiling = to
		s.link.SetCeiling(amqp.Some(to))
	}
}

// trim takes back the credit that the peer does not know of, because the owner has not granted it yet.
func (s *sender) trim() {
	count, limit := s.link.Received(), s.link.Limit()
	if credit := s.link.Announced(); credit > 0 {
		limit = count + amqp.Serial(credit)
	}
	if limit.Diff(count) < s.ceiling.Diff(count) {
		s.ceiling = limit
		s.link.SetCeiling(amqp.Some(limit))
	}
}

// follow notes the current rates. If they have changed, the link may use its credit free of charge: the debt could stop it for minutes.
// started is 1 if a message has used credit that has not been counted yet.
func (s *sender) follow(r sendingRates, started int32) {
	if r != s.rates {
		if s.rates = r; s.arriving {
			started = 1
		}
		s.trim()
		s.free = max(0, s.credit()+started)
	}
}

// affordable returns how many of the link's messages the rates allow in a time.
func (s *sender) affordable(d time.Duration) int32 {
	perSecond := math.Inf(1)
	if bytes := float64(s.rates[Bytes]); bytes > 0 && s.largest > 0 {
		perSecond = bytes / float64(s.largest)
	} else if bytes > 0 {
		perSecond = max(bytes/assumedSize, assumedRate)
	}
	if n := s.rates[Messages]; n > 0 {
		perSecond = min(perSecond, float64(n))
	}
	return int32(min(perSecond*max(d, 1).Seconds(), maxCredit))
}

// nextWindow returns the link's next credit. share is its part of the user's savings.
func (s *sender) nextWindow(savings, share time.Duration) int32 {
	now := time.Now()
	recent := float64(s.messages) * min(growth, horizon.Seconds()/max(now.Sub(s.grantedAt), 1).Seconds())
	s.window = max(1, s.affordable(share), min(int32(math.Ceil(min(recent, maxCredit))), s.affordable(max(savings, quantum))))
	if s.drained && s.link.Draining { // the peer has nothing to send, and the owner waits for the rest of its credit
		s.window = max(s.window, int32(min(s.link.CreditOut(), usualCredit)))
	}
	s.grantedAt, s.messages, s.drained, s.largest = now, 0, false, s.largest-s.largest/8
	return s.window
}

// countFrame adds a frame to the current message, and returns what to charge for it. more says that it is not the last.
func (s *sender) countFrame(size int, more bool) (messages, bytes int) {
	if s.free == 0 {
		if bytes = size; !s.arriving {
			messages = 1
		}
	}
	if s.size, s.arriving = s.size+size, more; !more {
		s.messages, s.largest, s.size, s.free = s.messages+1, max(s.largest, s.size), 0, max(0, s.free-1)
	}
	return messages, bytes
}
