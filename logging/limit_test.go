package logging

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// forward is one source for the lines of several callers.
func forward(m *Module, text string) { m.Output(0, Info, text) }

// flood logs n lines of one kind. Each inlined copy would be a kind of its own.
//
//go:noinline
func flood(m *Module, n int) {
	for i := range n {
		forward(m, fmt.Sprint("refused\n", i))
	}
}

func TestLinesAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, r := newSystem()
		m := r.Module(Policy)
		expect := func(when, text string, want int) {
			t.Helper()
			synctest.Wait()
			defer r.Flush(time.Second) // orders this read before the write of a later summary
			if got := strings.Count(s.stderr.String(), "POLICY (info) "+text); got != want {
				t.Errorf("%s: %d lines %q, want %d", when, got, text, want)
			}
		}
		flood(m, lineBurst+500)
		forward(m, "another kind")
		for range lineBurst + 1 {
			m.Audit(0, Info, "changed")
		}
		expect("after a flood", "refused", lineBurst)
		expect("after a flood", "another kind", 1)
		expect("after a flood", "changed", lineBurst+1)
		if got, want := r.Counts(Policy)[Info], uint64(2*lineBurst+502); got != want {
			t.Errorf("%d events were counted, want %d", got, want)
		}

		time.Sleep(summaryDelay)
		expect("after the delay", `500 similar lines were suppressed by the rate limit; the last was: refused\x0a2499`+"\n", 1)
		const earned = linesPerSecond * int(summaryDelay/time.Second)
		flood(m, earned+7)
		expect("after the delay", "refused", lineBurst+earned)

		configure(t, r, Policy, Settings{Enable: ptr("debug+")})
		flood(m, 50)
		expect("at level debug", "refused", lineBurst+earned+50)

		r.Close()
		expect("after Close", "7 similar lines", 1)
	})
}
