package queue

import (
	"cmp"
	"math"
)

// Backoff says how long a message waits after a failed delivery. With the zero value it does not wait.
type Backoff struct {
	Delay      uint32 // milliseconds after the first failure
	Multiplier uint32 `json:",omitzero"` // each further failure multiplies the delay by this; 0 = 1
	Max        uint32 `json:",omitzero"` // milliseconds; 0 = as much as this field can hold
}

// after returns the delay in milliseconds after that many failed deliveries. failures must be at least 1.
func (b Backoff) after(failures uint32) int64 {
	most := cmp.Or(b.Max, math.MaxUint32)
	return int64(min(float64(b.Delay)*math.Pow(float64(max(1, b.Multiplier)), float64(failures-1)), float64(most)))
}
