package problem

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"
)

// sources are the three ways in which problems enter a list.
var sources = map[string]func(l *List, detected *[]Problem, all ...Problem){
	"detected": func(_ *List, detected *[]Problem, all ...Problem) { *detected = all },
	"held":     func(l *List, _ *[]Problem, all ...Problem) { l.Hold("test", all...) },
	"noted": func(l *List, _ *[]Problem, all ...Problem) {
		for _, p := range all {
			l.Note(p)
		}
	},
}

// forSources runs a test with a function that reports problems, and returns the list.
func forSources(t *testing.T, test func(t *testing.T, incidents bool, report func(...Problem) []Problem)) {
	for name, source := range sources {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var detected []Problem
				l := NewList(func(raise Raise) {
					for _, p := range detected {
						raise(p)
					}
				})
				test(t, name == "noted", func(all ...Problem) []Problem {
					source(l, &detected, all...)
					return l.Current()
				})
			})
		})
	}
}

func TestProblemKeepsItsStartUntilItEnds(t *testing.T) {
	forSources(t, func(t *testing.T, incidents bool, report func(...Problem) []Problem) {
		start := time.Now()
		report(NoLeader.New(Warning, "c", "first"), NoLeader.New(Normal, "d", "ordinary"))
		time.Sleep(time.Minute)
		if all := report(NoLeader.New(Critical, "c", "second")); len(all) != 1 || !all[0].Since.Equal(start) || all[0].Text != "second" || (all[0].Count == 2) != incidents {
			t.Errorf("repeated: %+v", all)
		}
		time.Sleep(Window - time.Second)
		if all := report(); (len(all) == 1) != incidents {
			t.Errorf("ended: %+v", all)
		}
		time.Sleep(time.Second)
		if all := report(NoLeader.New(Warning, "c", "third")); len(all) != 1 || !all[0].Since.Equal(time.Now()) || all[0].Severity != Warning {
			t.Errorf("begun again: %+v", all)
		}
	})
}

func TestFloodHidesNoOtherKindOrTenant(t *testing.T) {
	forSources(t, func(t *testing.T, incidents bool, report func(...Problem) []Problem) {
		all := []Problem{NoLeader.New(Info, "c", "other"), NoReceiver.New(Info, "z", "other").Of("beta/q"), NoReceiver.New(Info, "y", "other")}
		for i := range 10 * MaxOfKind {
			name := fmt.Sprint("acme/", strings.Repeat("é", 2000), i)
			all = append(all, NoReceiver.New(Critical, name, "%s \xff amqp://u:secret@h", name).Of(name))
		}
		kept, others, total := report(all...), 0, 0
		for _, p := range kept {
			total += max(p.Omitted, 1)
			if p.Text == "other" {
				others++
			}
			if len(p.Subject) > maxSubject || len(p.Text) > maxText || !utf8.ValidString(p.Text+p.Subject) || strings.Contains(p.Text, "secret") {
				t.Fatalf("unsafe: %+v", p)
			}
		}
		if len(kept) > MaxOfKind+2 || others != 3 || (!incidents && total != len(all)) {
			t.Errorf("%d entries for %d problems, %d of them the others'", len(kept), total, others)
		}
	})
}

func TestReadersShareASlowDetection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		l := NewList(func(Raise) { calls++; time.Sleep(100 * time.Millisecond) })
		for range 15 {
			l.Current()
			time.Sleep(100 * time.Millisecond)
		}
		if calls != 2 {
			t.Errorf("%d detections, want 2", calls)
		}
	})
}

func TestMerge(t *testing.T) {
	var all []Listed
	for _, router := range []string{"A", "B"} {
		all = append(all, Listed{ConnectorDown.New(Critical, "up", ""), router}, Listed{NoLeader.New(Critical, "c", ""), router}, Listed{Kind("later").New(Info, "x", ""), router})
	}
	got := ""
	for _, p := range Merge(all) {
		got += fmt.Sprint(p.Kind, "@", p.Router, " ")
	}
	if want := "no-leader@A connector-down@A connector-down@B later@A later@B "; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
