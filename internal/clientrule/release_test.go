package clientrule

import (
	"fmt"
	"math"
	"testing"
	"unicode"
)

// A tightHost has no spare memory, and a queue that keeps all messages.
type tightHost struct{ charged int64 }

func (*tightHost) HasSpareMemory(int64) bool { return false }
func (*tightHost) IsDequeued(uint64) bool    { return false }
func (h *tightHost) Charge(bytes int64)      { h.charged += bytes }

// QUEUE 3.11. The events are releases of the messages a and b (a capital leaves the link empty), another outcome (.), a flow with credit (+),
// and one that stops the link (!). want has the repeats of each release.
func TestReleaseRepeatsUntilTheLinkStops(t *testing.T) {
	for events, want := range map[string]string{
		"aaa": "012", "abab": "0011", "a+a": "01", "a!a": "00", "aa!aa": "0101",
		"A+A+A":   "012",  // a prefetch of 1
		"A+aA+A":  "0123", // the same, but a release overtakes a flow
		"aB+aB":   "0000", // a full prefetch is returned
		"a.B+a.B": "0011", "a+B+a": "001",
	} {
		var r Releases
		var h tightHost
		got, ordinal := "", uint32(math.MaxUint32)
		for _, e := range events {
			switch e {
			case '+', '!':
				r.NoteFlow(&h, e == '!')
				continue
			case '.':
			default:
				released := Released{Message: uint64(unicode.ToLower(e)), Ordinal: ordinal, ByApplication: true, Empty: unicode.IsUpper(e)}
				got += fmt.Sprint(r.Note(&h, released))
			}
			ordinal++
		}
		r.Forget(&h)
		if got != want || h.charged != 0 {
			t.Errorf("%s: got %s, want %s; %d bytes stay charged", events, got, want, h.charged)
		}
	}
}

func TestWhichReleasesCount(t *testing.T) {
	for release, want := range map[Released][3]uint16{ // the repeats at three releases of one message
		{ByApplication: true}:                    {0, 1, 2},
		{}:                                       {},
		{ByApplication: true, Stopping: true}:    {},
		{ByApplication: true, Stage: RolledBack}: {},
	} {
		var r Releases
		var got [3]uint16
		for i := range got {
			got[i] = r.Note(new(tightHost), release)
		}
		if got != want {
			t.Errorf("%+v: got %v, want %v", release, got, want)
		}
	}
}

func TestMessagesTakeTurnsWithoutSpareMemory(t *testing.T) {
	const messages = 3 * minReleases
	var r Releases
	var h tightHost
	repeated := map[uint64]bool{} // these have gone to the dead-letter queue
	for i := range uint64(20 * messages) {
		if m := i % messages; !repeated[m] && r.Note(&h, Released{Message: m, ByApplication: true}) > 0 {
			repeated[m] = true
		}
	}
	if len(repeated) <= 2*minReleases || h.charged != minReleases*releaseOverhead {
		t.Errorf("%d of %d messages were repeated, with %d bytes", len(repeated), messages, h.charged)
	}
}
