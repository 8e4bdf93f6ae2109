package router

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/router/internal/external"
)

// A queueWatch detects the deletion of an external queue while the autolink has no link to it, and
// so would get no detach (QUEUE 12.4).
type queueWatch struct {
	timer     *Timer
	absence   *amqp.Error // why the queue is missing, or nil
	lastError string
	skipped   int  // the number of checks since the latest probe
	forbidden bool // the broker does not allow the probe
}

const (
	watchInterval    = 5 * time.Second
	checksPerRenewal = 10 // an empty quorum queue is probed only at every tenth check, because a probe costs disk writes
)

func (s *ExternalShard) isWatched() bool {
	return s.queueHost != "" && s.node == external.Queue && s.shared.owner == nil && !s.watch.forbidden
}

// watchQueue checks the queue at intervals, for as long as the autolink's own link is detached and
// so would not show that the queue was deleted.
func (s *ExternalShard) watchQueue() {
	if s.watch.timer != nil || !s.isWatched() {
		return
	}
	s.watch.timer = s.q.core.after(watchInterval, func() {
		s.watch.timer = nil
		switch known := s.knownAbsence(); {
		case known != nil || s.links > 0 || !s.isWatched():
			s.setAbsence(known)
		case s.conn.product().Inspection == external.ByManagement:
			s.inspect(s.checkQueue)
		default:
			s.checkQueue(noFinding)
		}
		s.watchQueue()
	})
}

// knownAbsence returns the error with which the broker is refusing clients' links to the same node
// because it is missing, or nil.
func (s *ExternalShard) knownAbsence() *amqp.Error {
	for _, q := range s.q.core.external.byName[s.q.name()] {
		for _, other := range q.shards {
			if err := other.refusal; err != nil && err.Condition == amqp.ErrCondNotFound && other.conn == s.conn && q.address() == s.q.address() {
				return err
			}
		}
	}
	return nil
}

// checkQueue probes the queue, unless the inspection's result found shows that the queue exists and
// needs no probe to postpone its expiry.
func (s *ExternalShard) checkQueue(found finding) {
	s.watch.skipped++
	renews := found.idleness == external.IdleWithMessages || (found.idleness == external.IdleAndEmpty && s.watch.skipped >= checksPerRenewal)
	switch {
	case found.node == external.FragileQueue, found.node == external.ExclusiveQueue: // the queue was replaced by one that a probe would disturb
		s.setNode(found)
	case found.node == external.Unknown, renews:
		s.watch.skipped = 0
		s.ask(question{watcher: s}, func(finding) {})
	default:
		s.setAbsence(nil)
	}
}

// probeExistence checks that the queue exists, by attaching a browser without credit. RabbitMQ
// treats the browser as a consumer, and so postpones an expiry that a policy has set.
func (s *ExternalShard) probeExistence(name string, done func()) {
	if !s.isWatched() {
		done()
		return
	}
	a := s.terms()
	a.Name = name
	a.Source.DistributionMode = "copy"
	p := &probe{closes: true, done: func(_ *amqp.Attach, refusal *amqp.Error) {
		s.watch.forbidden = lacksRight(refusal)
		if refusal != nil && (s.watch.forbidden || refusal == errLinkLost || s.conn.product().IsConsumerLimit(refusal)) {
			refusal = nil
		}
		s.setAbsence(refusal)
		done()
	}}
	p.start(s.q.core, s.conn, (*lockedConn).loneSession, a)
}

func (s *ExternalShard) setAbsence(err *amqp.Error) {
	if s.watch.absence = err; err != nil {
		s.watch.lastError = err.Description
	}
}
