package merge

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// This file has the steps of one try: compare, withdraw, search and subscribe. They repeat until a
// comparison finds no difference.

// A difference lists the changes that the other broker needs in order to have the same
// subscriptions as the local broker.
type difference struct {
	missing []queuelink.Subscription // the local subscriptions that are not copied to the other broker yet
	ended   []queuelink.Subscription // copied, but no longer at the local broker
}

func (m *merge) compare() {
	var d difference
	var listed bool
	read := func(all []queuelink.Subscription, ok bool) { d, listed = differenceOf(all, m.copied), ok }
	m.set.host.Subscriptions(m.broker, m.Key, read, m.step(func() {
		switch {
		case !listed:
			m.fail(fmt.Errorf("the broker %q cannot list its subscriptions", m.broker))
		case len(d.missing)+len(d.ended) == 0:
			m.finish()
		default:
			m.resolve(d)
		}
	}))
}

func differenceOf(all []queuelink.Subscription, copied map[queuelink.Subscription]struct{}) difference {
	ended, replicas := maps.Clone(copied), map[queuelink.TopicClient]bool{}
	missing := slices.DeleteFunc(all, func(s queuelink.Subscription) bool {
		_, done := copied[s]
		delete(ended, s)
		if s.Replica {
			replicas[s.Client] = true
		}
		return done || s.Replica
	})
	// A bridge may have made a subscription the replica of its own copy.
	maps.DeleteFunc(ended, func(s queuelink.Subscription, _ struct{}) bool { return replicas[s.Client] })
	return difference{missing, slices.Collect(maps.Keys(ended))}
}

// resolve deletes the copies of ended subscriptions at the other broker and creates the missing
// ones, one batch at a time, and then compares again.
func (m *merge) resolve(d difference) {
	next := func(err error) {
		if err != nil {
			m.fail(err)
		} else {
			m.resolve(d)
		}
	}
	switch {
	case len(d.ended) > 0:
		m.withdrawBatch(takeBatch(&d.ended), next)
	case len(d.missing) > 0:
		m.copyBatch(takeBatch(&d.missing), next)
	default:
		m.compare()
	}
}

func takeBatch(from *[]queuelink.Subscription) []queuelink.Subscription {
	batch := (*from)[:min(len(*from), batchSize)]
	*from = (*from)[len(batch):]
	return batch
}

// copyBatch creates the subscriptions that the other broker lacks. It replaces none, because that
// would delete messages.
func (m *merge) copyBatch(batch []queuelink.Subscription, done func(error)) {
	m.ask(batch, queuelink.Find, func(answers []Answer) {
		var absent []queuelink.Subscription
		var failure error
		for i, a := range answers {
			if a.Err != nil && a.Err.Condition == amqp.ErrCondNotFound {
				absent = append(absent, batch[i])
			} else {
				failure = cmp.Or(m.noteCopy(&batch[i], a), failure)
			}
		}
		m.ask(absent, "", func(answers []Answer) {
			for i, a := range answers {
				failure = cmp.Or(m.noteCopy(&absent[i], a), failure)
			}
			done(failure)
		})
	})
}

// noteCopy adds a subscription to m.copied if the answer shows that the other broker has it, and
// otherwise returns an error. An "in use" error counts as success: a client has just created the
// subscription.
func (m *merge) noteCopy(s *queuelink.Subscription, a Answer) error {
	switch {
	case a.Err != nil && !queuelink.IsInUse(a.Err):
		return m.cannotCopy(s, a.Err.Description)
	case a.Differs:
		return m.cannotCopy(s, "one of that name has another topic, selector or kind there. Delete one of the two")
	}
	m.copied[*s] = struct{}{}
	return nil
}

func (m *merge) cannotCopy(s *queuelink.Subscription, why string) error {
	if s.Declared {
		return fmt.Errorf("the subscription %q cannot be copied to %v: %s", s.Client.Name, m.To, why)
	}
	return fmt.Errorf("the subscription %q of client %q to %q cannot be copied to %v: %s", s.Client.Name, s.Client.Container, s.Topic, m.To, why)
}

// withdrawBatch deletes the copies of the given subscriptions at the other broker, if m has created
// them and no client has used them, and removes the subscriptions from m.copied.
func (m *merge) withdrawBatch(batch []queuelink.Subscription, done func(error)) {
	m.ask(batch, queuelink.Withdraw, func(answers []Answer) {
		for i, a := range answers {
			if e := a.Err; e != nil && e.Condition != amqp.ErrCondNotFound && !queuelink.IsInUse(e) {
				done(fmt.Errorf("the copy of the ended subscription %q cannot be deleted at %v: %s", batch[i].Client.Name, m.To, e.Description))
				return
			}
			delete(m.copied, batch[i])
		}
		done(nil)
	})
}

// ask sends an action for each subscription to the other broker, and posts done when all are
// answered.
func (m *merge) ask(batch []queuelink.Subscription, action queuelink.Action, done func([]Answer)) {
	answers, left := make([]Answer, len(batch)), len(batch)
	if left == 0 {
		done(nil)
	}
	for i := range batch {
		answer := func(a Answer) {
			answers[i] = a
			left--
			if left == 0 {
				m.set.host.Post(m.step(func() { done(answers) }))
			}
		}
		if s := &batch[i]; s.Declared {
			answer(m.answerDeclared(s, action))
		} else {
			m.other.Ask(s, action, answer)
		}
	}
}

// answerDeclared stands in for the other broker's answer about a declared subscription, which only
// an operator can create there.
func (m *merge) answerDeclared(s *queuelink.Subscription, action queuelink.Action) Answer {
	if action != queuelink.Find || m.set.catalog.IsListedAt(s.Client.Name, m.To) {
		return Answer{}
	}
	return Answer{Err: &amqp.Error{Condition: amqp.ErrCondNotAllowed,
		Description: "it is a declared one. Declare it there too, or delete it"}}
}
