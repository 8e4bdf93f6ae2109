package clock

import (
	"time"

	"golang.org/x/sys/unix"
)

// suspended returns for how long the machine has been suspended since its boot.
func suspended() time.Duration {
	var with, without unix.Timespec
	_ = unix.ClockGettime(clockWithSuspension, &with) // both clocks exist on every supported system
	_ = unix.ClockGettime(clockWithoutSuspension, &without)
	return time.Duration(with.Nano() - without.Nano())
}
