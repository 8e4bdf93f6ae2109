package compare

import (
	"cmp"
	"slices"
	"time"

	"qdrouter/internal/problem"
	"qdrouter/internal/timing"
)

// ClockAttribute is the attribute of the entity type router that [ClockOf] takes.
const ClockAttribute = "clockMs"

// A Clock is by how much a router's clock is ahead of the observer's. The reading was made at some moment of a request, so
// it is known only within bounds.
type Clock struct {
	router      string
	least, most time.Duration
}

// ClockOf returns the clock of a router that has answered with a value of [ClockAttribute] between two times. The result is
// empty if the router states none.
func ClockOf(router string, stated int64, asked, answered time.Time) []Clock {
	if stated == 0 {
		return nil
	}
	at := time.UnixMilli(stated)
	return []Clock{{router, at.Sub(answered), at.Sub(asked)}}
}

// Clocks returns a finding for each router whose clock differs from the median of all. Of two middle clocks, the one nearer to
// the observer's counts.
func Clocks(clocks []Clock) (found []Finding) {
	if len(clocks) < 2 {
		return nil
	}
	sorted := slices.SortedFunc(slices.Values(clocks), func(a, b Clock) int { return cmp.Compare(a.most, b.most) })
	median := sorted[len(sorted)/2]
	if lower := sorted[(len(sorted)-1)/2]; lower.most.Abs() < median.most.Abs() {
		median = lower
	}
	for _, c := range clocks {
		by, direction := c.least-median.most, "ahead of"
		if behind := median.least - c.most; behind > by {
			by, direction = behind, "behind"
		}
		if by > timing.ClockTolerance {
			found = append(found, ClockDiffers.finding(problem.Warning, c.router, "", "The clock of router %s is %s %s those of the other routers",
				c.router, problem.Age(int64(by.Round(time.Second)/time.Second)), direction))
		}
	}
	return found
}
