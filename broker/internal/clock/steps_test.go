package clock

import (
	"testing"
	"time"
)

func TestSteps(t *testing.T) {
	const start = 1_000_000
	asleep := time.Hour
	s := Steps{Suspended: func() time.Duration { return asleep }}
	for _, tt := range []struct {
		name            string
		wall, monotonic int64
		sleeps          time.Duration
		by              int64
	}{
		{name: "the first reading", wall: start},
		{name: "time passes", wall: start + 5000, monotonic: 5000},
		{name: "a small correction", wall: start + 6900, monotonic: 6000},
		{name: "another one adds up to a step", wall: start + 8800, monotonic: 7000, by: 1800},
		{name: "a step back", wall: start, monotonic: 8000, by: -9800},
		{name: "a step forward", wall: start + 2000, monotonic: 8000, by: 2000},
		{name: "a suspension", wall: start + 62_000, monotonic: 8000, sleeps: time.Minute},
		{name: "a suspension and a step", wall: start + 125_000, monotonic: 8000, sleeps: time.Minute, by: 3000},
	} {
		asleep += tt.sleeps
		if by := s.Note(tt.wall, tt.monotonic); by != tt.by {
			t.Errorf("%s: got a step by %d, want %d", tt.name, by, tt.by)
		}
	}
}
