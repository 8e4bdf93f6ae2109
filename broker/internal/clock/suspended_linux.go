package clock

import "golang.org/x/sys/unix"

const clockWithSuspension, clockWithoutSuspension = unix.CLOCK_BOOTTIME, unix.CLOCK_MONOTONIC
