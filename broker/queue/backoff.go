package queue

import (
	"cmp"
	"math"
)

// Backoff says how long a message waits after a failed delivery. With the zero value it does not
// wait.
type Backoff struct {
	Delay uint32 // the delay after the first failure, in milliseconds
	// Multiplier is the whole part of the factor by which each further failure multiplies the delay
	// (see [Definition.BackoffFactor]); 0 = 1.
	Multiplier uint32 `json:",omitzero"`
	Max        uint32 `json:",omitzero"` // the longest delay in milliseconds; 0 = as much as this field can hold
}

const million = 1e6

// BackoffFactor returns the number by which each further failure multiplies the delay.
func (d *Definition) BackoffFactor() float64 {
	return (float64(max(1, d.Backoff.Multiplier))*million + float64(d.BackoffMillionths)) / million
}

// SetBackoffFactor sets [Definition.BackoffFactor] to f, rounded to six decimal places. f must be
// between 1 and math.MaxUint32.
func (d *Definition) SetBackoffFactor(f float64) {
	n := uint64(math.Round(f * million))
	if d.Backoff.Multiplier, d.BackoffMillionths = uint32(n/million), uint32(n%million); d.Backoff.Multiplier == 1 {
		d.Backoff.Multiplier = 0 // the default is left out, so that older releases can read the definition
	}
}

// delayAfter returns the delay in milliseconds after that many failed deliveries. failures must be
// at least 1.
func (d *Definition) delayAfter(failures uint32) int64 {
	most := cmp.Or(d.Backoff.Max, math.MaxUint32)
	return int64(min(math.Round(float64(d.Backoff.Delay)*math.Pow(d.BackoffFactor(), float64(failures-1))), float64(most)))
}
