package queue

import "testing"

func TestOvercommitTrimsIdleSenders(t *testing.T) {
	const room = 100
	g := Budget{Overcommit: true}
	senders := make([]Sender, 50)
	now := int64(1)
	for i := range senders { // each is the only active sender for a while, and is left with a full window
		s := &senders[i]
		s.Capacity = 250
		g.Attach(s, 0, now)
		g.Balance(nil, room, false, now)
		g.Received(s, now)
		g.Settled(s, 1)
		g.Balance(nil, room, false, now)
		if s.Credit() < room/2 {
			t.Fatalf("sender %d has %d credits", i, s.Credit())
		}
		now += 2 * idleCreditTimeout
		g.Balance(nil, room, false, now)
		if most := int64(room + i + 1); g.issued() > most {
			t.Fatalf("%d credits are issued, want at most %d", g.issued(), most)
		}
	}
	for _, space := range []int64{0, 1} {
		now += 2 * idleCreditTimeout
		g.Balance(nil, space, false, now)
		for i := range senders {
			if got := int64(senders[i].Credit()); got != space {
				t.Fatalf("sender %d has %d credits with space for %d", i, got, space)
			}
		}
	}
}
