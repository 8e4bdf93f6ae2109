//go:build !linux

package load

import "time"

// newSleeper returns time.Sleep, and a function that does nothing.
func newSleeper() (sleep func(time.Duration), free func()) { return time.Sleep, func() {} }
