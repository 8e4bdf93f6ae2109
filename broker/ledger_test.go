package broker_test

import (
	"fmt"
	"sync"
	"sync/atomic"
)

// A ledger says whether messages were lost or came back. Those who send write down what was accepted; those who receive
// what came, what they are about to accept, and what the broker has answered for. Each id is sent once.
//
// A message that was accepted has to come until its receiver accepts it. From then on until the answer it may come again
// or not, and after the answer it must not: where routers are between, a copy may still be on its way through one that stood
// still, but nobody answers for that.
type ledger struct {
	far      bool              // routers are between
	counts   map[uint64]uint32 // if not nil: the delivery-count that each came with, never the same twice
	late     int               // copies that came after the answer
	refused  atomic.Int64      // messages with another outcome than accepted
	mu       sync.Mutex
	last     uint64
	messages map[uint64]fate
	accepted int // by the broker
	left     int // of them, what has to come
	answered int // outcomes of receivers
	wrong    []string
}

type fate struct{ accepted, taken, settled bool }

func newLedger() *ledger { return &ledger{messages: map[uint64]fate{}} }

// id returns one that was not sent yet.
func (l *ledger) id() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last++
	return l.last
}

// accept notes that the broker has answered for a message that was sent.
func (l *ledger) accept(id uint64) { l.note(id, fate{accepted: true}) }

// take notes that the receiver is about to accept a message.
func (l *ledger) take(id uint64) { l.note(id, fate{taken: true}) }

// settle notes that the broker has answered for the receiver's outcome.
func (l *ledger) settle(id uint64) { l.note(id, fate{settled: true}) }

func (l *ledger) note(id uint64, now fate) {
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
	f = fate{f.accepted || now.accepted, f.taken || now.taken, f.settled || now.settled}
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

// receive notes that a message came.
func (l *ledger) receive(id uint64, count uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.counts != nil {
		if before, came := l.counts[id]; came && before == count {
			l.wrong = append(l.wrong, fmt.Sprintf("message %d came twice with the delivery-count %d", id, count))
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

// count returns how many were accepted.
func (l *ledger) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.accepted
}

// done returns for how many outcomes of receivers the broker has answered.
func (l *ledger) done() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.answered
}

// open returns how many messages have to come still.
func (l *ledger) open() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.left
}
