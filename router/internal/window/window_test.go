package window

import (
	"testing"
	"time"
)

// drive sends for 20 s within the window, over a path that takes so many messages a millisecond. It returns the window.
func drive(w *Window, p Path, trip time.Duration, rate, size int) int {
	var due []int64 // of the outcomes
	var busyUntil int64
	for now := int64(1); now < int64(20*time.Second); now += int64(time.Millisecond) {
		for len(due) > 0 && due[0] <= now {
			due = due[1:]
		}
		if w.IsDue(len(due)) {
			w.Resize(p, len(due), now)
		}
		credit := int(p.Base+w.Extra()) - len(due)
		if credit > 0 {
			w.Arrived(credit, credit*size, len(due)+credit, now)
		}
		for ; credit > 0; credit-- {
			busyUntil = max(busyUntil, now) + int64(time.Millisecond)/int64(rate)
			due = append(due, busyUntil+int64(trip))
		}
	}
	return int(p.Base + w.Extra())
}

func TestWindowOfEachPath(t *testing.T) {
	const long, ample = 100 * time.Millisecond, 1 << 30
	for name, c := range map[string]struct {
		trip       time.Duration
		rate, size int
		onward     bool
		budget     int64
		want       int
	}{
		"long":          {long, 10, 100, true, ample, 2000},
		"slow":          {long, 1, 100, true, ample, 250},
		"short":         {2 * time.Millisecond, 100, 100, true, ample, 250},
		"local":         {long, 10, 100, false, ample, 250},
		"many messages": {long, 200, 100, true, ample, MaxMessages},
		"many bytes":    {long, 10, 16<<10 - overhead, true, ample, 1024},
		"little memory": {long, 10, 1000 - overhead, true, 1_000_000, 750},
		"no memory":     {long, 10, 100, true, 0, 250},
	} {
		var w Window
		var pool Pool
		got := drive(&w, Path{Base: 250, Onward: c.onward, Pool: &pool, Budget: c.budget}, c.trip, c.rate, c.size)
		w.Reset(&pool)
		if got < c.want*95/100 || got > c.want*105/100 || pool.Used() != 0 {
			t.Errorf("%s: the window is %d, want %d; %d bytes stay reserved", name, got, c.want, pool.Used())
		}
	}
}

// RT E46b
func TestWindowCoversTheWaitForLostPackets(t *testing.T) {
	for heldUp, want := range map[float64]int{0: 2000, 0.5: 2500, 1: 3000} {
		p := Path{Base: 250, Onward: true, HeldUp: heldUp, Pool: new(Pool), Budget: 1 << 30}
		if got := drive(new(Window), p, 100*time.Millisecond, 10, 100); got < want*95/100 || got > want*105/100 {
			t.Errorf("if %v of the messages wait, the window is %d, want %d", heldUp, got, want)
		}
	}
}

func TestWindowsShareTheirBudget(t *testing.T) {
	p := Path{Base: 250, Onward: true, Pool: new(Pool), Budget: 4 << 20}
	for range 20 {
		drive(new(Window), p, 100*time.Millisecond, 5, 1000)
	}
	if used := p.Pool.Used(); used > p.Budget || used < p.Budget/2 {
		t.Errorf("%d of %d bytes are reserved", used, p.Budget)
	}
}

func TestPaceDiscountsABacklogForAWhile(t *testing.T) {
	var p Pace
	p.Add(200, 9)
	p.Add(400, 10)
	for second, want := range map[uint32]int64{9: 120, 10: 120, 11: 200, 12: 600, 1000: 600} {
		if got := p.Backlog(600, second); got != want {
			t.Errorf("at second %d the backlog is %d, want %d", second, got, want)
		}
	}
}
