// Package testsize divides the tests between "make test", which passes -short, and "make test-all". Whatever -short skips or shrinks
// runs in full under "make test-all".
package testsize

import "testing"

// Long skips a test under -short, because it takes long or needs more than Go, git and make.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("make test-all runs this test")
	}
}

// Heavy is [Long] for a test that takes much CPU time, and whose subject is not concurrency. It also skips the test under the race detector.
// Call it in the test function itself, where the Makefile finds the call and runs the test without the detector.
func Heavy(t *testing.T) {
	t.Helper()
	Long(t)
	if Race {
		t.Skip("make test-all runs this test without the race detector")
	}
}

// Pick returns short under -short, and full otherwise.
func Pick[T any](short, full T) T {
	if testing.Short() {
		return short
	}
	return full
}
