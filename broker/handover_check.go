package broker

import (
	"errors"
	"fmt"

	"qdrouter/broker/queue"
)

// presettledMemory is how long a presettled message counts as a sign of more, in milliseconds. Its sender may use a link for each.
const presettledMemory = 10 * 60 * 1000

const cannotResume = "that cannot be resumed, such as a waypoint, a routed link or one behind an older router"

// CheckHandover returns an error if a planned change of leader could lose or repeat messages, or end a client's link.
func (b *Broker) CheckHandover() error {
	k := b.lock()
	defer k.unlock()
	switch {
	case len(k.conns) > 1: // one is the router's
		return errors.New("the clients of a listener with role broker would lose their connections")
	case k.elapsed < k.presettledUntil:
		return errors.New("a sender has sent presettled messages lately, and the next ones could be lost")
	case k.diskFull:
		return errors.New("a disk is full")
	}
	for c := range k.conns {
		routed := false
		c.eachLink(func(l *inLink) {
			routed = routed || (l.n == nil && l.record == nil && !l.control && l.claimant == "")
		}, func(*outLink) {})
		if routed {
			return errors.New("it has a sender " + cannotResume)
		}
	}
	var first, obstacle string // the lowest name, so that the error does not vary
	for name, n := range k.nodes {
		if why := handoverObstacle(k, n); why != "" && (first == "" || name < first) {
			first, obstacle = name, why
		}
	}
	if first != "" {
		return fmt.Errorf("%q %s", first, obstacle)
	}
	return nil
}

func handoverObstacle(k *core, n *node) string {
	switch {
	case n.bridge != nil || n.role == queue.Log: // replication resumes by itself
		return ""
	case !n.outlastsLeader():
		return "is not durable, and would lose its messages"
	case n.flowStopped || n.mustPark(k):
		return "is full, and presettled messages that wait for it would be lost"
	}
	for _, l := range n.senders {
		if l.counts.Presettled > 0 {
			return "has a sender of presettled messages, which could be lost"
		}
		if l.record == nil {
			return "has a sender " + cannotResume
		}
	}
	for l := range n.receivers {
		if !l.resumes {
			return "has a consumer " + cannotResume
		}
	}
	return ""
}
