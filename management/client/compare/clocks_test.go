package compare

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestClocks(t *testing.T) {
	now := time.UnixMilli(1_800_000_000_000)
	for name, tt := range map[string]struct {
		ahead []time.Duration // of the routers A, B and so on
		took  time.Duration   // each request
		want  []string
	}{
		"one router":                         {ahead: []time.Duration{time.Hour}},
		"only the observer is wrong":         {ahead: []time.Duration{time.Hour, time.Hour, time.Hour + time.Second}},
		"one of two is behind":               {ahead: []time.Duration{-2 * time.Hour, 0}, want: []string{"A behind"}},
		"one of two is ahead":                {ahead: []time.Duration{0, 2 * time.Hour}, want: []string{"B ahead"}},
		"the majority outvotes the observer": {ahead: []time.Duration{time.Hour, 0, time.Hour}, want: []string{"B behind"}},
		"slow answers":                       {ahead: []time.Duration{0, 9 * time.Second, 0}, took: 10 * time.Second},
	} {
		var clocks []Clock
		for i, ahead := range tt.ahead {
			clocks = append(clocks, ClockOf(string(rune('A'+i)), now.Add(ahead).UnixMilli(), now, now.Add(tt.took))...)
		}
		var got []string
		for _, f := range Clocks(append(clocks, ClockOf("Dispatch", 0, now, now)...)) {
			got = append(got, f.Router+map[bool]string{true: " behind", false: " ahead"}[strings.Contains(f.Text, "behind")])
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
