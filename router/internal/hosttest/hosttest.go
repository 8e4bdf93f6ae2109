// Package hosttest stands in for the router's core in the tests of the packages that decide for it.
package hosttest

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A Core has a virtual clock, and runs posted functions and timers in order when the test calls
// [Core.Run].
type Core struct {
	now   time.Duration
	due   []*call
	names int
	Log   []string // the warnings and notices
}

type call struct {
	at time.Duration
	f  func()
}

// Now returns the time since the start.
func (c *Core) Now() time.Duration { return c.now }

// Post queues f.
func (c *Core) Post(f func()) { c.After(0, f) }

// After queues f for a later time.
func (c *Core) After(d time.Duration, f func()) (stop func()) {
	x := &call{c.now + max(d, 0), f}
	c.due = append(c.due, x)
	slices.SortStableFunc(c.due, func(a, b *call) int { return cmp.Compare(a.at, b.at) })
	return func() { x.f = func() {} }
}

// Run advances the virtual clock by d, and runs the posted functions and timers that become due.
func (c *Core) Run(d time.Duration) {
	end := c.now + d
	for len(c.due) > 0 && c.due[0].at <= end {
		x := c.due[0]
		c.due, c.now = c.due[1:], x.at
		x.f()
	}
	c.now = end
}

// NewName returns a name that it has not returned before.
func (c *Core) NewName() string {
	c.names++
	return fmt.Sprint("name", c.names)
}

// Warnf adds to the log.
func (c *Core) Warnf(format string, args ...any) { c.Log = append(c.Log, fmt.Sprintf(format, args...)) }

// Noticef adds to the log.
func (c *Core) Noticef(format string, args ...any) { c.Warnf(format, args...) }

// Sequences returns every sequence of n events, with repetition.
func Sequences(n int, events ...string) (all [][]string) {
	if n == 0 {
		return [][]string{nil}
	}
	for _, start := range Sequences(n-1, events...) {
		for _, e := range events {
			all = append(all, append(slices.Clip(start), e))
		}
	}
	return all
}
