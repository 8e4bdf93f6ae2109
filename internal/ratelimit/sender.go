package ratelimit

import (
	"container/list"
	"math"
	"time"

	"qdrouter/amqp"
)

const (
	// quantum sizes a grant while the user is at the limit: a link gets credit for the messages
	// that the rates allow in this time.
	quantum = 20 * time.Millisecond
	// growth and horizon bound a grant that exceeds the link's share of the savings. The link gets
	// at most growth times the messages since its last grant, and at most the messages that it
	// would send within horizon at that pace. Even many links together therefore hold little more
	// credit than their user may use.
	growth  = 3
	horizon = time.Second

	// Before a link's first message, its messages are assumed to have assumedSize bytes, or fewer
	// if the byte limit would otherwise allow less than assumedRate messages a second.
	assumedSize = 64 << 10
	assumedRate = 16

	// usualCredit is the default credit of a link without a limit.
	usualCredit = 250
	// maxCredit bounds a grant, and what a link keeps of the credit that it had without a limit.
	maxCredit = 1 << 14
)

// A sender is the rate-limiting state of a link on which the peer sends. Its ceiling is the
// delivery-count up to which the peer may get credit. Announced credit is never revoked: libraries
// discard the messages buffered for it when the application closes, and some mistake revoked credit
// for unlimited credit.
type sender struct {
	link    *amqp.Link
	ceiling amqp.Serial
	rates   sendingRates // the rates from which the current credit was computed
	free    int32        // messages still exempt from charges, because their credit predates a change of rates

	window    int32 // the credit at the last grant
	grantedAt time.Time
	messages  int  // messages received since the last grant
	drained   bool // the peer has returned its credit in a drain since the last grant

	largest  int  // bytes of the largest recent message; 0 = unknown
	arriving bool // a message is incomplete
	size     int  // bytes received of the incomplete message

	hasSent     bool
	hasShare    bool // the link shares the user's unused allowance, and is counted in Account.senders
	hasLoan     bool // the link's credit was lent beyond the rate limit by lendFirstAnswer
	coordinator bool // the link carries the commands of transactions
	declared    bool // the latest transaction command on the link was a declare

	drain drainProgress

	transactedSender

	ticket  ticket
	waiting *list.Element // the sender's element of Limiter.waiting; nil = not waiting
	slowed  slowdown
}

// A slowdown records when a link or connection last had to wait for a rate limit, and for which
// one.
type slowdown struct {
	at time.Time
	by Kind
}

// credit returns how many messages the cap on the link's credit still allows. It is negative if the
// peer has exceeded it.
func (s *sender) credit() int32 { return s.ceiling.Diff(s.link.Received()) }

func (s *sender) needsCredit() bool { return !s.arriving && s.credit() <= s.window/2 }

// allow raises the cap on the link's credit, if necessary, so that it permits credit more messages.
func (s *sender) allow(credit int32) {
	if to := s.link.Received() + amqp.Serial(credit); s.ceiling.Before(to) {
		s.ceiling = to
		s.link.SetCeiling(amqp.Some(to))
	}
}

// trim takes back the credit that the peer does not know of, because the owner has not granted it
// yet.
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

// follow applies the current rates r to the link. If they have changed, the link may use its
// remaining credit free of charge, because the debt at the new rates could stall it for minutes.
// started is 1 if a message has used credit but has not been counted yet.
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

// nextWindow returns the credit for the link's next grant, and restarts the measurement of its
// pace. savings is the user's unused allowance, and share the link's part of it; see
// Account.savings.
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

// countFrame adds a frame to the current message, and returns what to charge for it. more says that
// it is not the last.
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
