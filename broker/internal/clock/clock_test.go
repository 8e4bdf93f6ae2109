package clock

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func everyone(string) bool { return true }

// withSkew returns a member whose clock is some minutes ahead.
func withSkew(id string, minutes time.Duration) *Median {
	return New(id, func() time.Time { return time.Now().Add(minutes * time.Minute) })
}

func expectAhead(t *testing.T, m *Median, minutes time.Duration) {
	t.Helper()
	if got := time.Until(m.At(time.Now())); got != minutes*time.Minute {
		t.Errorf("the common time at %s is %v ahead, want %d minutes", m.self, got, minutes)
	}
}

func TestAllMembersHaveTheSameTime(t *testing.T) {
	for name, tt := range map[string]struct {
		skews []time.Duration
		want  time.Duration
	}{
		"alone":       {[]time.Duration{10}, 10},
		"one of four": {[]time.Duration{-10, 0, 0, 0}, 0},
		"one ahead":   {[]time.Duration{0, 0, 10}, 0},
		"one behind":  {[]time.Duration{0, -10, 0}, 0},
		"all differ":  {[]time.Duration{3, 1, 2}, 2},
		"two of five": {[]time.Duration{10, 20, 0, 0, 0}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for i, own := range tt.skews {
					m := withSkew(fmt.Sprint(i), own)
					for j, other := range tt.skews {
						m.Learn(fmt.Sprint(j), withSkew(fmt.Sprint(j), other).Report(), time.Now(), everyone)
					}
					time.Sleep(time.Hour)
					expectAhead(t, m, tt.want)
				}
			})
		})
	}
}

func TestClocksThatCannotBeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, c := withSkew("B", 0), withSkew("C", -10)
		b.Learn("A", withSkew("A", 0).Report(), time.Now(), everyone)
		c.Learn("B", b.Report(), time.Now(), everyone) // it has restarted while A is down
		expectAhead(t, c, 0)
		c.Learn("B", b.Report(), time.Now(), func(id string) bool { return id != "A" })
		expectAhead(t, c, -10)

		b.Learn("A", nil, time.Now(), everyone) // an earlier release
		b.Learn("C", c.Report(), time.Now(), everyone)
		expectAhead(t, b, 0)
	})
}

func TestRoundTripIsNoSkew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, asked := New("A", nil), time.Now()
		report := New("B", nil).Report()
		time.Sleep(time.Second)
		a.Learn("B", report, asked, everyone)
		a.Learn("C", map[string]int64{"C": report["B"]}, asked, everyone)
		expectAhead(t, a, 0)
	})
}

// The time would jump when the third member answers, which shortens the lives of the messages that were sent meanwhile.
func TestOneClockDoesNotOverruleAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, minutes := range []time.Duration{-10, 10} {
			a := withSkew("A", 0)
			a.Learn("B", withSkew("B", minutes).Report(), time.Now(), everyone)
			expectAhead(t, a, 0)
			if got := a.Skew(); got != -minutes*time.Minute {
				t.Errorf("the skew against a clock that is %d minutes ahead is %v", minutes, got)
			}
		}
	})
}
