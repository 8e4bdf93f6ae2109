package broker

import (
	"testing"

	"qdrouter/amqp"
)

func TestIdleTransactionIsWalkedOnce(t *testing.T) {
	const last = 1000
	s, x := &session{}, &txn{}
	l, other := &outLink{s: s, unsettled: 2}, &outLink{s: s}
	for id := amqp.Serial(1); id < last; id++ {
		s.unsettled.Put(id, delivery{l: other})
	}
	s.unsettled.Put(0, delivery{l: l, txn: x})
	s.unsettled.Put(last, delivery{l: l, txn: x})
	l.acks.enlist(2)
	var first, second int
	l.acks.position = l.ackPosition(&first)
	if at := l.ackPosition(&second); first < last || second != 0 || at != l.acks.position {
		t.Errorf("the checks took %d and %d steps, and found %+v and %+v", first, second, l.acks.position, at)
	}
	s.unsettled.Put(last+1, delivery{l: l, seq: 7})
	l.unsettled++
	l.counts.Delivery(false)
	if at := l.ackPosition(&second); at.seq != 7 {
		t.Errorf("the position is %+v, want the new delivery", at)
	}
}
