package day

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"
)

// The tolerances for times. Counts have none, unless they measure the length of an outage.
const (
	// pauseTolerance is by how much the longest pause may grow.
	pauseTolerance = 300 * time.Millisecond
	// outageTolerance is how much longer each stop of a router may make an address unreachable. A plain or multicast address stores nothing,
	// so its lost messages and failed sends are those that were sent in that time.
	outageTolerance = 120 * time.Millisecond
)

// mostDays is how many days each program runs before a figure that stays worse is a regression. If both programs are the same, luck keeps
// one figure worse for that long in at most one of 184,756 comparisons.
const mostDays = 10

// tolerance returns by how much a figure may grow.
func (f Figure) tolerance() int {
	switch {
	case f.Measure == longestPause:
		return int(pauseTolerance.Milliseconds())
	case !f.Flow.Stored && (f.Measure == lost || f.Measure == failedSends):
		return f.Step.stops * f.Step.streams * int(outageTolerance/sendInterval)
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
// What is in flight when a router stops is a matter of luck, so the best day after the change must be worse than the worst day before it.
// The tolerance applies to the medians. Luck never excuses the loss of a stored message, unless such messages were lost before too.
func (r Regression) isWorse() bool {
	worstBefore := slices.Max(r.Before)
	if r.Flow.Stored && r.Measure == lost && worstBefore == 0 {
		return slices.Max(r.After) > 0
	}
	return slices.Min(r.After) > worstBefore && median(r.After) > median(r.Before)+r.tolerance()
}

func median(values []int) int { return slices.Sorted(slices.Values(values))[len(values)/2] }

// wholeDay takes the place of the name of a day's last step.
const wholeDay = ""

// Compare returns the figures that a change has made worse. Each call of runDays runs one day before the change and one
// after it. While a figure looks worse, Compare repeats the day up to that figure's step, because an earlier step may be the cause.
func Compare(runDays func(last string) (before, after Result)) (worse []Regression) {
	var before, after []Result
	last, lastOrder := wholeDay, math.MaxInt
	for range mostDays {
		b, a := runDays(last)
		before = append(before, b)
		after = append(after, a)
		worse = slices.DeleteFunc(regressions(before, after), func(r Regression) bool { return r.Step.order > lastOrder })
		if len(worse) == 0 {
			break
		}
		step := worse[len(worse)-1].Step
		last = step.Name
		lastOrder = step.order
	}
	return worse
}

// regressions returns the figures that look worse, in the order of their steps.
func regressions(before, after []Result) (worse []Regression) {
	figures := Result{}
	for _, result := range after {
		maps.Copy(figures, result)
	}
	for _, f := range slices.SortedFunc(maps.Keys(figures), compareFigures) {
		if r := (Regression{f, valuesOf(f, before), valuesOf(f, after)}); r.isWorse() {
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
