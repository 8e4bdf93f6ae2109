package outbox

// CountCredited returns the number of messages whose credit the sender has regained early, during
// an outage. It visits every message, and is meant for checks of invariants.
func (s *Buffer) CountCredited() (n int) {
	for k := s.first; k != nil; k = k.next {
		if k.credited {
			n++
		}
	}
	return n
}
