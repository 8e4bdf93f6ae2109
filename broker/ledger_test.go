package broker_test

import (
	"fmt"
	"sync"
	"sync/atomic"

	"qdrouter/broker/queue"
)

// A ledger detects lost and duplicated messages. Senders record which messages were accepted. Receivers record which arrived, which
// they are about to accept, and which the broker has settled. Each id is sent once.
//
// An accepted message must be delivered until its receiver accepts it. Between then and the broker's settlement it may be
// redelivered, and afterwards it must not be. With routers in between, a duplicate may still arrive through one that was stalled,
// but the broker does not settle that one.
type ledger struct {
	far      bool              // there are routers between the clients and the broker
	counts   map[uint64]uint32 // if not nil, the delivery-count of each message's last delivery, which failovers raise up to queue.MaxSuspect
	late     int               // duplicates that arrived after the settlement
	refused  atomic.Int64      // messages with an outcome other than accepted
	mu       sync.Mutex
	last     uint64
	messages map[uint64]messageFate
	accepted int // messages that the broker has accepted
	left     int // accepted messages that must still be delivered
	answered int // receiver outcomes that the broker has settled
	wrong    []string
}

type messageFate struct{ accepted, taken, settled bool }

func newLedger() *ledger { return &ledger{messages: map[uint64]messageFate{}} }

// id returns an unused message id.
func (l *ledger) id() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last++
	return l.last
}

// accept records that the broker has accepted a message.
func (l *ledger) accept(id uint64) { l.note(id, messageFate{accepted: true}) }

// take records that the receiver is about to accept a message.
func (l *ledger) take(id uint64) { l.note(id, messageFate{taken: true}) }

// settle records that the broker has settled the receiver's outcome.
func (l *ledger) settle(id uint64) { l.note(id, messageFate{settled: true}) }

func (l *ledger) note(id uint64, now messageFate) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.messages[id]
	was := f.accepted && !f.taken
	if f.settled && now.settled {
		l.wrong = append(l.wrong, fmt.Sprintf("message %d was settled twice", id))
	}
	if now.accepted {
		l.accepted++
	}
	f = messageFate{f.accepted || now.accepted, f.taken || now.taken, f.settled || now.settled}
	l.messages[id] = f
	if now.settled {
		l.answered++
	}
	if is := f.accepted && !f.taken; is && !was {
		l.left++
	} else if was && !is {
		l.left--
	}
}

// receive records the delivery of a message.
func (l *ledger) receive(id uint64, count uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.counts != nil {
		if before, came := l.counts[id]; came && before == count && count < queue.MaxSuspect {
			l.wrong = append(l.wrong, fmt.Sprintf("message %d was delivered twice with the delivery-count %d", id, count))
		}
		l.counts[id] = count
	}
	switch {
	case !l.messages[id].settled:
	case l.far:
		l.late++
	default:
		l.wrong = append(l.wrong, fmt.Sprintf("message %d was settled and came back", id))
	}
}

// count returns how many messages the broker has accepted.
func (l *ledger) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.accepted
}

// done returns how many receiver outcomes the broker has settled.
func (l *ledger) done() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.answered
}

// open returns how many messages must still be delivered.
func (l *ledger) open() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.left
}
