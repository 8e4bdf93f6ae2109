package broker

import (
	"errors"
	"fmt"

	"qdrouter/broker/queue"
)

// CheckHandover returns an error if a planned change of leader would lose or repeat messages, or close a client's connection.
func (b *Broker) CheckHandover() error {
	k := b.lock()
	defer k.unlock()
	switch {
	case len(k.conns) > 1: // one is the router's
		return errors.New("the clients of a listener with role broker would lose their connections")
	case k.diskFull:
		return errors.New("a disk is full")
	}
	var first, obstacle string // the lowest name, so that the error does not vary
	for name, n := range k.nodes {
		if why := n.handoverObstacle(); why != "" && (first == "" || name < first) {
			first, obstacle = name, why
		}
	}
	if first != "" {
		return fmt.Errorf("%q %s", first, obstacle)
	}
	return nil
}

func (n *node) handoverObstacle() string {
	switch {
	case n.bridge != nil || n.role == queue.Log: // replication resumes by itself
		return ""
	case !n.outlastsLeader():
		return "is not durable, and would lose its messages"
	}
	for l := range n.receivers {
		if !l.resumes && (l.unsettled > 0 || n.isVolatile()) {
			return "has a consumer that cannot be resumed, such as a waypoint or one behind an older router"
		}
	}
	return ""
}
