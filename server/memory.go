package server

import (
	"fmt"
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"qdrouter/config"
	"qdrouter/logging"
)

// logMemory logs the memory line of CFG A26, if /proc has the figures.
func (s *Server) logMemory() {
	vm := readProcKiB("/proc/self/status", "VmSize:")
	ram := readProcKiB("/proc/meminfo", "MemTotal:")
	if vm > 0 && ram > 0 {
		s.logf(logging.Server, logging.Notice, "Process memory %s, VmSize %s (%s available memory); at most %s for buffered messages",
			formatKiB(readProcKiB("/proc/self/status", "VmRSS:")), formatKiB(vm), formatKiB(ram), formatKiB(uint64(messageMemory(s.cfg))>>10))
	}
}

// maxDefaultMessageMemory caps the default of messageMemory.
const maxDefaultMessageMemory = 512 << 20

// messageMemory returns the memory limit for buffered messages in bytes: the configured value, or else a quarter of the available
// memory up to maxDefaultMessageMemory.
func messageMemory(cfg *config.Config) int64 {
	if s := cfg.Router().Str("messageMemory"); s != "" {
		n, _ := config.ParseOctets(s) // validated with the configuration
		return n
	}
	return min(availableMemory()/4, maxDefaultMessageMemory)
}

// minBrokerLimit keeps a small messageMemory from refusing ordinary transactions and large messages at a broker.
const minBrokerLimit = 128 << 20

// defaultBrokerLimit returns the default of a broker's maxMemory: a quarter of the available bytes. If messageMemory is configured
// or available is unknown (MaxInt64), the result is also capped at the larger of messageMemory and minBrokerLimit.
func defaultBrokerLimit(cfg *config.Config, available int64) int64 {
	if available != math.MaxInt64 && cfg.Router().Str("messageMemory") == "" {
		return available / 4
	}
	return min(available/4, max(messageMemory(cfg), minBrokerLimit))
}

// availableMemory returns the memory of the machine or the limit of the container in bytes, or MaxInt64 if unknown.
func availableMemory() int64 {
	limit := cgroupMemoryLimit(func(path string) string {
		b, _ := os.ReadFile(path)
		return string(b)
	})
	if ram := int64(readProcKiB("/proc/meminfo", "MemTotal:")) << 10; ram > 0 {
		limit = min(limit, ram)
	}
	return limit
}

// cgroupMemoryLimit returns the lowest memory limit of the process's control groups in bytes, or MaxInt64 if there is none. read
// returns the contents of a file, or "" if it does not exist.
func cgroupMemoryLimit(read func(path string) string) int64 {
	limit := int64(math.MaxInt64)
	for line := range strings.Lines(read("/proc/self/cgroup")) {
		group := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(group) < 3 {
			continue
		}
		root, file := "/sys/fs/cgroup", "memory.max"
		if group[1] != "" {
			if !slices.Contains(strings.Split(group[1], ","), "memory") {
				continue
			}
			root, file = "/sys/fs/cgroup/memory", "memory.limit_in_bytes"
		}
		// In a container, the group's files may be at the root regardless of its path.
		for dir := path.Join("/", group[2]); ; dir = path.Dir(dir) {
			if n, err := strconv.ParseInt(strings.TrimSpace(read(path.Join(root, dir, file))), 10, 64); err == nil && n > 0 {
				limit = min(limit, n)
			}
			if dir == "/" {
				break
			}
		}
	}
	return limit
}

// readProcKiB returns the number in a line such as "VmSize: 1234 kB", or 0 if the file has no such line.
func readProcKiB(path, key string) uint64 {
	data, err := os.ReadFile(path)
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(data)) {
		if rest, ok := strings.CutPrefix(line, key); ok {
			if f := strings.Fields(rest); len(f) > 0 {
				n, _ := strconv.ParseUint(f[0], 10, 64)
				return n
			}
		}
	}
	return 0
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
