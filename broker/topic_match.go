package broker

import (
	"cmp"
	"fmt"
	"math"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/problem"
	"qdrouter/internal/selector"
)

// The selectors of one user's subscriptions to a topic share a budget for each message. Once it is
// spent, each of the user's remaining selectors gets only enough steps for a simple one.
const (
	userSelectorSteps   = 1 << 25
	simpleSelectorSteps = 1 << 8
)

// A match is a search for the subscriptions that want one message. It holds the progress of the
// search, so that a costly search can yield the broker's lock.
type match struct {
	m          queue.Message
	publisher  string           // the sender's container id
	read       selector.Message // m, parsed for the selectors
	audiences  []*audience      // the groups of subscriptions that have yet to be searched
	lastSerial uint64           // subscriptions with a higher serial are newer than the message, and are ignored
	untested   []*node          // the candidates that are still to be tested
	spent      map[string]int   // the selector steps used, by subscription.payer
	matched    []*node
	missed     []miss

	copies publication // builds each subscription's copy; set once the message is admitted
	// inJob means that a background job has completed the search, and will enqueue the copies
	// itself (proposeCopies) once topic.publish has admitted the message.
	inJob    bool
	admitted bool // topic.publish has checked the limits, and accepted the message for those in matched
}

// A miss is a subscription that does not get a message because its selector has exceeded its step
// budget.
type miss struct {
	n   *node
	why *amqp.Error
}

// isOffered reports whether the subscription may get a message from the given container, if its
// selector agrees: it is live, is not deleted, and its no-local filter does not exclude that
// publisher.
func (s *subscription) isOffered(publisher string) bool {
	d := s.n.q.Definition // n.role lags behind a promotion
	return d.Role == queue.Live && !s.n.q.Gone() && !(d.Subscription.NoLocal && d.Subscription.Client == publisher)
}

// matchQuickly returns the topic's subscriptions that want a message. The result is valid until the
// next call. ok is false if the search takes more than a work quantum, or if the lock's holder has
// used up its work budget. A background job must then publish the message.
func (t *topic) matchQuickly(k *core, n *node, m *queue.Message, publisher string) (matched []*node, ok bool) {
	if k.work >= k.maxDispatchWork() || t.mustWaitForWildcards(k, n) {
		return nil, false
	}
	matched, left := k.topics.matched[:0], k.workQuantum*stepsPerMessage
	tests := k.workQuantum
	for _, a := range t.audiences(k, n) {
		read := new(selector.Message)
		count, ok := a.index.Read(read, m.Payload, m.DeliveryCount, a.expiryOf(m), left)
		k.work += read.Cost() / stepsPerMessage
		left, tests = left-read.Cost(), tests-count
		if !ok || tests < 0 {
			clear(matched)
			return nil, false
		}
		candidates := a.index.Candidates(matched)
		k.topics.matched = candidates
		matched = candidates[:len(matched)]
		for _, s := range candidates[len(matched):] {
			k.work++
			wanted := s.subscription.isOffered(publisher)
			if selector := s.subscription.selector; wanted && selector != nil {
				wanted = selector.MatchRead(read, left)
				steps, budget := selector.Cost()
				k.work += steps / stepsPerMessage
				left -= steps
				if steps > budget {
					clear(candidates)
					return nil, false
				}
			}
			if wanted {
				matched = append(matched, s)
			}
		}
		clear(candidates[len(matched):])
	}
	return matched, true
}

// newMatch starts to find the present subscriptions that want a message to the topic n.
func (t *topic) newMatch(k *core, n *node, m *queue.Message, publisher string) *match {
	return &match{m: *m, publisher: publisher, audiences: t.audiences(k, n), lastSerial: k.topics.lastSerial}
}

// isOutdated reports whether the search is complete, and a subscription was created after its start.
func (x *match) isOutdated(k *core) bool {
	return len(x.untested)+len(x.audiences) == 0 && x.lastSerial < k.topics.lastSerial
}

// omitAfter leaves out the subscriptions that were created after the one with that serial.
func (x *match) omitAfter(serial uint64) { x.lastSerial = serial }

// run tests the subscriptions, and reports false if the broker has stopped its jobs first. Several
// goroutines may run the same match. A subscription that it has matched may be deleted during a
// yield.
func (x *match) run(k *core, y yielder) (complete bool) {
	for len(x.untested)+len(x.audiences) > 0 && !k.turns.stopped {
		k.work++
		if len(x.untested) == 0 {
			x.readFor(k, x.audiences[0])
			x.audiences = x.audiences[1:]
		} else {
			s := x.untested[0]
			x.untested = x.untested[1:]
			if s.subscription.serial <= x.lastSerial && s.subscription.isOffered(x.publisher) && (s.subscription.selector == nil || x.selects(k, s)) {
				x.matched = append(x.matched, s)
			}
		}
		y.yieldIfDue()
	}
	return len(x.untested)+len(x.audiences) == 0
}

// readFor parses the message for the selectors of a group of subscriptions, and sets x.untested to
// those whose selectors may match it.
func (x *match) readFor(k *core, a *audience) {
	x.read = selector.Message{}
	visits, _ := a.index.Read(&x.read, x.m.Payload, x.m.DeliveryCount, a.expiryOf(&x.m), math.MaxInt)
	k.work += (x.read.Cost() + visits) / stepsPerMessage
	x.untested = a.index.Candidates(nil)
}

// selects reports whether the selector of the subscription n matches the message, and charges the
// evaluation steps to its user. A selector that exceeds its budget is recorded in x.missed.
func (x *match) selects(k *core, n *node) bool {
	s, limit := n.subscription, math.MaxInt
	if x.spent[s.payer] >= userSelectorSteps {
		limit = simpleSelectorSteps
	}
	matches := s.selector.MatchRead(&x.read, limit)
	steps, budget := s.selector.Cost()
	k.work += steps / stepsPerMessage
	if x.spent == nil {
		x.spent = map[string]int{}
	}
	x.spent[s.payer] += steps
	switch {
	case steps <= budget:
		return matches
	case limit == simpleSelectorSteps:
		x.missed = append(x.missed, miss{n, errSelectorShare})
	default:
		x.missed = append(x.missed, miss{n, errSelectorSteps(budget, &x.m)})
	}
	return false
}

var errSelectorShare = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf(
	"the selectors of this user's subscriptions to the topic exceeded their limit of %d steps on one message: simplify them, or delete some",
	userSelectorSteps)}

// unknownPayer returns the pseudo-user that is charged for the selector of a subscription whose
// creator is not known.
func unknownPayer(s *queue.Subscription) string {
	if s.Declared && s.Tenant != "" {
		return tenantUser(s.Tenant)
	}
	return s.Tenant + "\x00" + cmp.Or(s.Client, s.Name)
}

// recordMisses counts a published message as refused by the subscriptions that have missed it, and
// has their consumers notified. The log gets one miss a minute for each topic.
func recordMisses(k *core, misses []miss) {
	for _, m := range misses {
		s := m.n.subscription
		m.n.countRefusedCopy()
		m.n.drops().missed++
		s.missed = m.why
		m.n.schedule(k)
		if k.elapsed >= s.topic.nextMissLog {
			s.topic.nextMissLog = k.elapsed + 60_000
			k.logIncident(m.n, problem.MessagesLost, problem.Warning, "the subscription %q has missed a message: %s", m.n.q.Definition.Name, m.why.Description)
		}
	}
}

// missReportInterval is the minimum time between two detaches that report a missed message. It lets
// the consumers read the subscription's stored messages in between.
const missReportInterval = 10_000 // milliseconds

// reportMiss detaches the consumers of a subscription that has missed a message. A link without
// credit stays, because a client attaches one to unsubscribe.
func (s *subscription) reportMiss(k *core) {
	if s.missed == nil || k.elapsed < s.nextMissReport {
		return
	}
	why := s.missed
	for l := range s.n.receivers {
		if l.e.Credit() > 0 && !l.leaving {
			s.missed = nil
			s.nextMissReport = k.elapsed + missReportInterval
			l.detachWithError(k, &amqp.Error{Condition: why.Condition, Description: "the subscription has missed a message, because " + why.Description})
		}
	}
}

// chargeSelectorTo makes the subscription's selector count against the evaluation steps that all of
// a user's selectors may spend on one published message.
func (s *subscription) chargeSelectorTo(user string) { s.payer = user }
