package problem

import (
	"testing"
	"time"
)

func TestAgeIsAtLeastTwoOfItsUnit(t *testing.T) {
	for seconds, want := range map[int64]string{0: "0s, 0 s", 119: "119s, 119 s", 120: "2m, 2 min", 7199: "119m, 119 min", 7200: "2h, 2 h", 172800: "2d, 2 days"} {
		if got := Age(seconds) + ", " + LongAge(time.Duration(seconds)*time.Second); got != want {
			t.Errorf("%d seconds are %s, want %s", seconds, got, want)
		}
	}
}
