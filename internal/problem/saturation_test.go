package problem

import "testing"

func TestSharesDoNotExceedTheRate(t *testing.T) {
	for rate, want := range map[int64]string{
		2000: "It is used by messages for a (12.0 kbit/s), messages for b (4.0 kbit/s)",
		5000: "It is used by messages for a (24.0 kbit/s), messages for b (8.0 kbit/s)",
	} {
		s := Saturation{Rate: rate, Shares: []Share{{Address: "a", Rate: 3000}, {Address: "b", Rate: 1000}}}
		if got := s.Users(); got != want {
			t.Errorf("rate %d: %q, want %q", rate, got, want)
		}
	}
}
