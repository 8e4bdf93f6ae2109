package meter

import (
	"testing"
	"time"
)

const ms = int64(time.Millisecond)

func TestSaturatedMeansSendingAndMostlyBusy(t *testing.T) {
	for name, c := range map[string]struct {
		busyTenths, bytes, pause int64
		rate                     int64
		wait                     time.Duration
		saturated                bool
	}{
		"never busy":             {0, 100, 0, 1000, 0, false},
		"bursts of old messages": {3, 100, 0, 1000, 200 * time.Millisecond, false},
		"mostly busy":            {8, 100, 0, 1000, 700 * time.Millisecond, true},
		"always busy":            {10, 100, 0, 1000, 2 * time.Second, true},
		"the peer does not read": {10, 0, 0, 0, 2 * time.Second, false},
		"long ago":               {8, 100, 1e9 * ms, 0, 0, false},
	} {
		m := New[string](0)
		for i := range int64(100) {
			m.Advance(i * 100 * ms)
			m.Count(c.bytes, 2*c.bytes)
			m.SetBusy(i%10 < c.busyTenths)
			if i%10 < c.busyTenths {
				m.Waited("bulk", int(c.bytes), (i-20)*100*ms)
				m.Waited("starved", 1, (i-20)*100*ms)
				m.Waited("quiet", 1, i*100*ms)
			}
		}
		m.Advance(10_000*ms + c.pause)
		r := m.Read()
		if r.SendRate != c.rate || r.ReceiveRate != 2*c.rate || r.Sent != 100*c.bytes || r.Wait != c.wait || r.Saturated != c.saturated ||
			r.Users["bulk"].Limited != c.saturated || r.Users["starved"].Limited != c.saturated || r.Users["quiet"].Limited {
			t.Errorf("%s: got %+v, want %+v", name, r, c)
		}
	}
}

func TestMemoryIsBounded(t *testing.T) {
	m, user := New[int64](0), int64(0)
	allocations := testing.AllocsPerRun(5, func() {
		for range 10_000 {
			user++
			m.Advance(user * ms)
			m.Waited(user, 1, 0)
		}
	})
	if allocations > 0 || len(m.previous.users) != maxUsers {
		t.Errorf("%v allocations and %d users, want 0 and %d", allocations, len(m.previous.users), maxUsers)
	}
}
