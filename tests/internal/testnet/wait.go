package testnet

import (
	"testing"
	"time"
)

// waitLimit is the deadline of WaitUntil.
const waitLimit = 30 * time.Second

// WaitUntil polls cond until it returns true. what describes the condition in the failure message.
func WaitUntil(t testing.TB, what string, cond func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitLimit); !cond(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited %v for %s", waitLimit, what)
		}
	}
}

// AtRest is how long a router stays idle before its memory is measured, so that it has returned all it can (FC U30). Management
// queries count as activity.
const AtRest = 35 * time.Second

// Silence is how long a test waits to confirm that something does not happen. If it is too short, a test may wrongly pass but never
// wrongly fail.
const Silence = 300 * time.Millisecond

// Patience is the default deadline of a wait for something that must happen.
const Patience = 60 * time.Second
