package clock

import "time"

// MinStep is the smallest change of the wall clock that counts as a step.
const MinStep = time.Second

// Steps finds the steps of a wall clock, by comparing it with the monotonic clock. The zero value is
// ready for use. It is not safe for concurrent use.
type Steps struct {
	// Suspended returns for how long the machine has been suspended so far. The monotonic clock stands
	// still meanwhile, which looks like a step. nil means that the system is asked.
	Suspended func() time.Duration

	origin    int64 // the wall clock less the monotonic clock; 0 before the first reading
	latest    int64
	suspended time.Duration
}

// Note takes a reading of both clocks, in milliseconds. If the wall clock has been stepped, it returns
// by how much, and the highest time that the clock had shown before. Otherwise by is 0.
func (s *Steps) Note(wall, monotonic int64) (by, latest int64) {
	if by = wall - monotonic - s.origin; max(by, -by) < MinStep.Milliseconds() {
		s.latest = max(s.latest, wall)
		return 0, 0
	}
	if s.Suspended == nil {
		s.Suspended = suspended
	}
	was, isFirst := s.suspended, s.origin == 0
	s.origin, s.suspended = wall-monotonic, s.Suspended()
	if by -= (s.suspended - was).Milliseconds(); isFirst || max(by, -by) < MinStep.Milliseconds() {
		by = 0
	}
	latest = max(s.latest, wall-by)
	s.latest = max(latest, wall)
	return by, latest
}
