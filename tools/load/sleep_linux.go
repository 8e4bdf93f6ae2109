package load

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// newSleeper returns a precise time.Sleep, and the function that frees it. On Linux the runtime's
// timers are up to a millisecond late, which would count as the router's latency.
func newSleeper() (sleep func(time.Duration), free func()) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return time.Sleep, func() {}
	}
	timer, expirations := os.NewFile(uintptr(fd), "timer"), make([]byte, 8)
	return func(d time.Duration) {
		if unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil) == nil {
			timer.Read(expirations)
		}
	}, func() { timer.Close() }
}
