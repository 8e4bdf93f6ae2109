package day

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// The tolerances for times. Counts have none, unless they measure the length of an outage.
const (
	// PauseTolerance is by how much the longest pause may grow.
	PauseTolerance = 300 * time.Millisecond
	// OutageTolerance is how much longer each stop of a router may make an address unreachable. A plain or multicast address stores nothing,
	// so its lost messages and failed sends are those that were sent in that time.
	OutageTolerance = 200 * time.Millisecond
)

// MostDays is how many days each program runs before a figure that stays worse is a regression. If both programs are the same, luck keeps
// one figure worse for that long in at most one of 184,756 comparisons.
const MostDays = 10

// tolerance returns by how much a figure may grow.
func (f Figure) tolerance() int {
	switch {
	case f.Measure == LongestPause:
		return int(PauseTolerance.Milliseconds())
	case !f.Flow.Stored && (f.Measure == Lost || f.Measure == FailedSends):
		return f.Step.stops * f.Step.streams * int(OutageTolerance/sendInterval)
	}
	return 0
}

// A Regression is a figure that has become worse, with its value on each day.
type Regression struct {
	Figure
	Before, After []int
}

func (r Regression) String() string {
	return fmt.Sprintf("%v was %v and is %v (tolerance %d)", r.Figure, r.Before, r.After, r.tolerance())
}

// isWorse reports whether the days so far show the figure as worse.
//
// What is in flight when a router stops is a matter of luck, so the best day after the change is compared with the worst day before it.
// Luck never excuses the loss of a stored message, unless such messages were lost before the change too.
func (r Regression) isWorse() bool {
	worstBefore := slices.Max(r.Before)
	if r.Flow.Stored && r.Measure == Lost && worstBefore == 0 {
		return slices.Max(r.After) > 0
	}
	return slices.Min(r.After) > worstBefore+r.tolerance()
}

// Steps selects steps of the day by their names. nil selects all.
type Steps []string

func (s Steps) has(name string) bool { return s == nil || slices.Contains(s, name) }

// Compare returns the figures of some steps that a change has made worse. Each call of runDays runs one day before the change and one after
// it. Compare then repeats the steps in which a figure looks worse, for up to [MostDays] days.
func Compare(steps Steps, runDays func(Steps) (before, after Result)) (worse []Regression) {
	var before, after []Result
	for range MostDays {
		b, a := runDays(steps)
		before = append(before, b)
		after = append(after, a)
		worse = regressions(steps, before, after)
		if len(worse) == 0 {
			break
		}
		steps = nil
		for _, r := range worse {
			steps = append(steps, r.Step.Name)
		}
	}
	return worse
}

// regressions returns the figures that look worse, in steps that all the days have had.
func regressions(steps Steps, before, after []Result) (worse []Regression) {
	figures := Result{}
	for _, result := range after {
		maps.Copy(figures, result)
	}
	for _, f := range slices.SortedFunc(maps.Keys(figures), compareFigures) {
		r := Regression{f, valuesOf(f, before), valuesOf(f, after)}
		if steps.has(f.Step.Name) && r.isWorse() {
			worse = append(worse, r)
		}
	}
	return worse
}

func valuesOf(f Figure, days []Result) (values []int) {
	for _, result := range days {
		values = append(values, result[f])
	}
	return values
}
