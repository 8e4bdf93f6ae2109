package clock

import "time"

// MinStep is the smallest change of the wall clock that counts as a step.
const MinStep = time.Second

// Steps finds the steps of a wall clock, by comparing it with the monotonic clock. The zero value is
// ready for use. It is not safe for concurrent use.
type Steps struct {
	// Suspended returns for how long the machine has been suspended so far. The monotonic clock does not
	// count that time, so a suspension looks like a step. If Suspended is nil, the operating system is asked.
	Suspended func() time.Duration

	origin    int64 // the wall clock less the monotonic clock; 0 before the first reading
	suspended time.Duration
}

// Note takes a reading of both clocks, in milliseconds. If the wall clock has been stepped, it returns
// by how much, and otherwise 0.
func (s *Steps) Note(wall, monotonic int64) (by int64) {
	if by = wall - monotonic - s.origin; max(by, -by) < MinStep.Milliseconds() {
		return 0
	}
	if s.Suspended == nil {
		s.Suspended = suspended
	}
	was, isFirst := s.suspended, s.origin == 0
	s.origin, s.suspended = wall-monotonic, s.Suspended()
	if by -= (s.suspended - was).Milliseconds(); isFirst || max(by, -by) < MinStep.Milliseconds() {
		return 0
	}
	return by
}
