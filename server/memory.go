package server

import (
	"fmt"
	"math"
	"syscall"
	"time"

	"qdrouter/config"
	"qdrouter/internal/base/sysmem"
	"qdrouter/logging"
)

// logMemory logs the memory line of CFG A26, if /proc has the figures.
func (s *Server) logMemory() {
	vm := sysmem.ProcKiB("/proc/self/status", "VmSize:")
	ram := sysmem.ProcKiB("/proc/meminfo", "MemTotal:")
	if vm > 0 && ram > 0 {
		s.logf(logging.Server, logging.Notice, "Process memory %s, VmSize %s (%s available memory); at most %s for buffered messages",
			formatKiB(sysmem.ProcKiB("/proc/self/status", "VmRSS:")), formatKiB(vm), formatKiB(ram), formatKiB(uint64(messageMemory(s.cfg))>>10))
	}
}

// The default limits follow the sizing rule of docs/reference/details/sizing.md: the base memory, messageMemory, and each broker's
// maxMemory and cache together take at most three quarters of the available memory. All sizes are in bytes.
const (
	baseMemory              = 22 << 20  // an idle router with its program
	maxBrokerCache          = 64 << 20  // a broker's cache takes this much, or half of its maxMemory if that is less
	maxDefaultMessageMemory = 512 << 20 // caps the default of messageMemory
	minDefaultLimit         = 4 << 20   // keeps a router usable in a container that is too small for the rule
	// minBrokerLimit keeps a small messageMemory from refusing ordinary transactions and large messages at a broker.
	minBrokerLimit = 128 << 20
)

// messageMemory returns the memory limit for buffered messages in bytes: the configured value, or else the default.
func messageMemory(cfg *config.Config) int64 {
	if s := cfg.Router().Str("messageMemory"); s != "" {
		n, _ := config.ParseOctets(s) // validated with the configuration
		return n
	}
	return defaultMessageMemory(sysmem.Available())
}

// defaultMessageMemory returns a quarter of the available bytes, up to maxDefaultMessageMemory.
func defaultMessageMemory(available int64) int64 { return min(available/4, maxDefaultMessageMemory) }

// defaultBrokerLimit returns the default of a broker's maxMemory: a quarter of the available bytes, or the broker's equal part of
// what the sizing rule leaves if that is less. If messageMemory is configured or available is unknown (MaxInt64), the result is also
// capped at the larger of messageMemory and minBrokerLimit.
func defaultBrokerLimit(cfg *config.Config, available int64) int64 {
	part := (available/4*3 - baseMemory - defaultMessageMemory(available)) / int64(max(len(cfg.Of("broker")), 1))
	limit := min(available/4, max(part-maxBrokerCache, part/3*2, minDefaultLimit))
	if available != math.MaxInt64 && cfg.Router().Str("messageMemory") == "" {
		return limit
	}
	return min(limit, max(messageMemory(cfg), minBrokerLimit))
}

func formatKiB(kib uint64) string {
	size, units := float64(kib), []string{"KiB", "MiB", "GiB", "TiB"}
	for size >= 1024 && len(units) > 1 {
		size, units = size/1024, units[1:]
	}
	return fmt.Sprintf("%.2f %s", size, units[0])
}

// cpuTime returns the user and system CPU time that this process has used.
func cpuTime() time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		return 0
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
