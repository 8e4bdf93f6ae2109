package router

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// This file carries out a [directory.Merge]: it copies the durable subscriptions of a local broker to the broker that is about to get the
// topic's publishes (QUEUE 7.1).

// announceClaim updates the record of a local broker's claim to a topic's publishes.
func (d *queueDirectory) announceClaim(b *hostedBroker, key directory.Key) {
	_, announced := b.claims[key]
	claims := b.states && d.names.Claims(b.ID, key)
	if claims == announced {
		return
	}
	if b.claims[key] = struct{}{}; !claims {
		delete(b.claims, key)
	}
	d.setOrigin(directory.ClaimRecord(b.Host, key), recordOrigin{}, claims)
}

// announceClaims calls announceClaim for all names of a broker.
func (d *queueDirectory) announceClaims(b *hostedBroker) {
	for key := range b.claims {
		d.announceClaim(b, key)
	}
	for key, e := range b.names {
		if e.Topic {
			d.announceClaim(b, key)
		}
	}
}

// A merge has a goroutine, which runs until the claim has ended or no longer gives way to the same broker.
type merge struct {
	directory.Merge
	r       *Router
	broker  string
	attempt string        // see queuelink.TopicClient
	near    *session      // only identifies the session of its links; see brokerSession
	stop    chan struct{} // closed by the core
	failure string        // of the last try; owned by the core
}

const (
	// maxMerges limits the merges that run at a time and have not failed, and mergeBatch the links of each.
	maxMerges  = 32
	mergeBatch = 64
	// mergePatience is how long a merge waits for all routers to reach the other broker.
	mergePatience = 3 * time.Second
)

// updateMerges starts and stops merges to match the directory.
func (d *queueDirectory) updateMerges() {
	free := maxMerges
	for key, m := range d.merges {
		if !d.names.IsDue(key) {
			close(m.stop)
			delete(d.merges, key)
		} else if m.failure == "" {
			free--
		}
	}
	for name, b := range d.hosted {
		if !b.states || d.r.opts.Subscriptions == nil {
			continue
		}
		for key := range d.names.Merges(b.ID) {
			if free <= 0 {
				return
			}
			if d.merges[key] == nil {
				free--
				d.startMerge(name, key)
			}
		}
	}
}

func (d *queueDirectory) startMerge(broker string, key directory.Merge) {
	m := &merge{Merge: key, r: d.r.Router, broker: broker, attempt: RandomName(), near: &session{}, stop: make(chan struct{})}
	d.merges[key] = m
	wave, reached := d.newWave(mergePatience)
	d.names.ConfirmMerge(wave, key)
	d.scheduleReconcile()
	go m.run(reached)
}

var errMergeStopped = errors.New("the merge has stopped")

// await returns the next value of a channel, or errMergeStopped.
func await[T any](m *merge, c <-chan T) (v T, err error) {
	select {
	case v = <-c:
		return v, nil
	case <-m.stop:
	case <-m.r.coreDone:
	}
	return v, errMergeStopped
}

// run waits for the wave, and then tries to copy the subscriptions until it succeeds or is stopped.
func (m *merge) run(reached <-chan directory.Confirmation) {
	select {
	case <-reached:
	case <-time.After(mergePatience):
	case <-m.stop:
	case <-m.r.coreDone:
	}
	copied := map[queuelink.Subscription]struct{}{}
	for backoff := time.Duration(0); ; backoff = timing.BrokerRetry.Next(backoff) {
		if _, err := await(m, time.After(backoff)); err != nil {
			return
		}
		before := len(copied)
		err := m.copyAll(copied)
		if len(copied) > before { // a policy may allow only a few links at a time
			backoff = 0
		}
		m.r.postCall(func(r *core) { r.queues.mergeTried(m, err) })
		if err == nil {
			return
		}
	}
}

// mergeTried gives up the claim after a successful try, and reports a failure if it is a new one.
func (d *queueDirectory) mergeTried(m *merge, err error) {
	switch {
	case d.merges[m.Merge] != m:
	case err == nil:
		delete(d.merges, m.Merge)
		d.change(func() { d.names.Yield(m.Merge) })
		d.changed[m.Name] = struct{}{} // so that the next merge starts, whatever Yield has done
	case m.failure != err.Error():
		m.failure = err.Error()
		d.r.logf("ROUTER_CORE", Warning, "Publishers of %q wait, because %s", m.Name, m.failure)
		d.updateMerges()
	}
}

// describeMerge explains why the publishers of a name wait for a rival. Only the rival's router knows why a merge fails.
func (d *queueDirectory) describeMerge(name string, q *directory.Name, rival *directory.Holder) *Blocked {
	for _, m := range d.merges {
		if m.Key == q.Key && m.failure != "" {
			return &Blocked{Code: blockedMergeFailed, Text: fmt.Sprintf("Publishers of the topic %s wait, because %s", name, m.failure)}
		}
	}
	router, _ := rival.Host.Names()
	return &Blocked{Code: blockedMerging, Router: router, Text: fmt.Sprintf(
		"Publishers of the topic %s wait until %v has copied its subscriptions to %v", name, rival.Host, q.Holders[0].Host)}
}

// copyAll copies the subscriptions that are not in copied, and withdraws the copies of those that have ended. It repeats that until
// nothing has changed meanwhile.
func (m *merge) copyAll(copied map[queuelink.Subscription]struct{}) error {
	for {
		all, ok := m.r.opts.Subscriptions(m.broker, m.Key)
		if !ok {
			return fmt.Errorf("the broker %q cannot list its subscriptions", m.broker)
		}
		ended, replicas := maps.Clone(copied), map[queuelink.TopicClient]bool{}
		missing := slices.DeleteFunc(all, func(s queuelink.Subscription) bool {
			_, done := copied[s]
			if delete(ended, s); s.Replica {
				replicas[s.Client] = true
			}
			return done || s.Replica
		})
		// A bridge may have made a subscription the replica of its own copy.
		maps.DeleteFunc(ended, func(s queuelink.Subscription, _ struct{}) bool { return replicas[s.Client] })
		if len(missing)+len(ended) == 0 {
			return nil
		}
		for batch := range slices.Chunk(slices.Collect(maps.Keys(ended)), mergeBatch) {
			if err := m.withdrawBatch(batch, copied); err != nil {
				return err
			}
		}
		for batch := range slices.Chunk(missing, mergeBatch) {
			if err := m.copyBatch(batch, copied); err != nil {
				return err
			}
		}
	}
}

// copyBatch creates the subscriptions that the other broker lacks, and adds those that it then has to copied. It replaces none, because
// that would delete messages. A subscription is locked if a client has just created it, or is in use at an older broker.
func (m *merge) copyBatch(batch []queuelink.Subscription, copied map[queuelink.Subscription]struct{}) (failure error) {
	for _, action := range []queuelink.Action{queuelink.Find, ""} {
		answers, err := m.ask(batch, action)
		if err != nil {
			return err
		}
		var absent []queuelink.Subscription
		for i, s := range batch {
			switch found, err := answers[i].found, answers[i].err; {
			case err != nil && err.Condition == amqp.ErrCondNotFound && action == queuelink.Find:
				absent = append(absent, s)
			case err != nil && !queuelink.IsInUse(err):
				failure = m.cannotCopy(&s, err.Description)
			case err == nil && action == queuelink.Find && !selectsLike(found, &s):
				failure = m.cannotCopy(&s, "one of that name has another topic, selector or kind there. Delete one of the two")
			default:
				copied[s] = struct{}{}
			}
		}
		batch = absent
	}
	return failure
}

// withdrawBatch ends the copies that this merge has created and no client has used, and removes the subscriptions from copied.
func (m *merge) withdrawBatch(batch []queuelink.Subscription, copied map[queuelink.Subscription]struct{}) error {
	answers, err := m.ask(batch, queuelink.Withdraw)
	for i, answer := range answers {
		if e := answer.err; e != nil && e.Condition != amqp.ErrCondNotFound && !queuelink.IsInUse(e) {
			return fmt.Errorf("the copy of the ended subscription %q cannot be deleted at %v: %s", batch[i].Client.Name, m.To, e.Description)
		}
		delete(copied, batch[i])
	}
	return err
}

func (m *merge) cannotCopy(s *queuelink.Subscription, why string) error {
	if s.Declared {
		return fmt.Errorf("the subscription %q cannot be copied to %v: %s", s.Client.Name, m.To, why)
	}
	return fmt.Errorf("the subscription %q of client %q to %q cannot be copied to %v: %s", s.Client.Name, s.Client.Container, s.Topic, m.To, why)
}

// selectsLike reports whether the source that a broker has found gets the messages of s, for the same consumers.
func selectsLike(found *amqp.Source, s *queuelink.Subscription) bool {
	return topicOf(found) == s.Topic && filtersAlike(found, s.Source()) && queuelink.IsShared(found) == s.Shared
}

// ask sends an action for each subscription to the other broker, and returns the answers. Without an action, it subscribes.
func (m *merge) ask(batch []queuelink.Subscription, action queuelink.Action) ([]brokerAnswer, error) {
	if len(batch) == 0 {
		return nil, nil
	}
	answers, left, done := make([]brokerAnswer, len(batch)), len(batch), make(chan struct{})
	m.r.postCall(func(r *core) {
		answer := func(i int, a brokerAnswer) {
			answers[i] = a
			if left--; left == 0 {
				close(done)
			}
		}
		for i, s := range batch {
			if s.Declared {
				answer(i, m.answerDeclared(r, &s, action))
				continue
			}
			source, asker := s.Source(), s.Client
			source.Address = amqp.Some(queuelink.Address{Host: m.To, Queue: s.Topic}.String())
			if asker.Action = action; action == queuelink.Find {
				markAsInspection(source)
			} else {
				asker.Attempt = m.attempt
			}
			x := &brokerRequest{r: r, near: m.near, host: m.To, topic: s.Topic}
			x.attach = amqp.Attach{Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{}, Properties: asker.Properties(s.User)}
			if queuelink.IsWildcard(s.Topic) {
				x.attach.Properties, x.attach.DesiredCapabilities = queuelink.Subscriber{Grant: s.Grant, Copy: true}.AddTo(x.attach.Properties), queuelink.ResumeCapabilities
			}
			x.done = func(found *amqp.Source, err *amqp.Error) { answer(i, brokerAnswer{found: found, err: err}) }
			x.send()
		}
	})
	if _, err := await(m, done); err != nil {
		return nil, err
	}
	return answers, nil
}
