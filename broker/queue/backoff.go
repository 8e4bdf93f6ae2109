package queue

import "math"

// MaxDuration is the longest TTL or redelivery delay of a definition, in milliseconds: 100 years.
const MaxDuration = 100 * 365 * 24 * 3600 * 1000

// Backoff says how long a message waits after a failed delivery. With the zero value it does not wait.
type Backoff struct {
	Delay      int64 // milliseconds after the first failure
	Multiplier int64 `json:",omitzero"` // each further failure multiplies the delay by this; 0 = 1
	Max        int64 `json:",omitzero"` // milliseconds; 0 = no limit
}

// after returns the delay in milliseconds after that many failed deliveries.
func (b Backoff) after(failures uint32) int64 {
	most := float64(MaxDuration)
	if b.Max > 0 {
		most = float64(b.Max)
	}
	return int64(min(float64(b.Delay)*math.Pow(float64(max(1, b.Multiplier)), float64(failures-1)), most))
}
