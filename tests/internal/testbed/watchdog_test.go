package testbed

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAStoppedClockIsAHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = 10 * hangLimit
		var h hangDetector
		running, cancel := context.WithTimeout(t.Context(), slow)
		defer cancel()
		go h.followClock(running)
		began := time.Now()
		if !h.hangs(t.Context()) || time.Since(began) < slow || time.Since(began) > slow+2*hangLimit {
			t.Errorf("the clock stopped after %v, and the watch ended after %v", slow, time.Since(began))
		}
	})
}
