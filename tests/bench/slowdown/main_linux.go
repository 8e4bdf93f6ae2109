// Slowdown imitates a network volume or a short distance, for cloud.py. It needs Linux 5.19 or later.
//
//	slowdown disk FILE COMMAND...   # runs the command, and answers each of its syncs after the delay
//	slowdown line FILE PORT TARGET  # relays one port of 127.0.0.1 to another, with the delay in each direction
//
// FILE holds the delay in nanoseconds, as a 64-bit integer in the machine's byte order. It may be overwritten in place at any time.
package main

import (
	"log"
	"os"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

func main() {
	log.SetFlags(0)
	switch args := os.Args[1:]; {
	case len(args) >= 3 && args[0] == "disk":
		runWithSlowSyncs(openDelay(args[1]), args[2:])
	case len(args) == 4 && args[0] == "line":
		relay(openDelay(args[1]), args[2], args[3])
	default:
		log.Fatal("usage: slowdown disk FILE COMMAND... | slowdown line FILE PORT TARGET")
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// A delay is a duration that another process sets.
type delay struct{ nanoseconds *atomic.Int64 }

func openDelay(path string) delay {
	f, err := os.Open(path)
	check(err)
	defer f.Close()
	shared, err := unix.Mmap(int(f.Fd()), 0, 8, unix.PROT_READ, unix.MAP_SHARED)
	check(err)
	return delay{(*atomic.Int64)(unsafe.Pointer(&shared[0]))}
}

func (d delay) fromNow() time.Time { return time.Now().Add(time.Duration(d.nanoseconds.Load())) }

// An action is something to do at a time.
type action struct {
	due time.Time
	do  func()
}

// perform does the actions in order, each at its time, until the channel is closed. It uses a timer of the kernel, because those of
// Go are up to a millisecond late.
func perform(actions <-chan action) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	check(err)
	timer := os.NewFile(uintptr(fd), "timer")
	defer timer.Close()
	var expirations [8]byte
	for a := range actions {
		if left := time.Until(a.due); left > 0 {
			check(unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(left))}, nil))
			_, err := timer.Read(expirations[:])
			check(err)
		}
		a.do()
	}
}
