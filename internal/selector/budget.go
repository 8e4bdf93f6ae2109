package selector

// The test of one message has a budget of steps, because a selector can refer to the same long
// property many times. A step is one operator, one property, or bytesPerStep bytes of text that are
// compared. The budget is baseSteps, plus one step for each byte of the message sections that the
// selector reads.
const (
	baseSteps    = 1 << 20
	bytesPerStep = 16
)

// spend adds evaluation steps to the cost of the current match, and reports whether the budget
// covers them.
func (s *Selector) spend(steps int) bool {
	s.steps += steps
	return s.steps <= s.budget
}

// Cost returns the steps that the latest match took, and its budget. A match that exceeds its
// budget stops early and fails.
func (s *Selector) Cost() (steps, budget int) { return s.steps, s.budget }

// Size returns roughly how many bytes of memory the selector takes.
func (s *Selector) Size() int { return s.size }
