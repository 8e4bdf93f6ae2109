// Package sysmem reads how much memory Linux gives the process.
package sysmem

import (
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Available returns the lower of the machine's memory and the container's limit in bytes, or MaxInt64 if unknown.
func Available() int64 {
	limit := cgroupLimit(func(path string) string {
		b, _ := os.ReadFile(path)
		return string(b)
	})
	if ram := int64(ProcKiB("/proc/meminfo", "MemTotal:")) << 10; ram > 0 {
		limit = min(limit, ram)
	}
	return limit
}

// cgroupLimit returns the lowest memory limit of the process's control groups in bytes, or MaxInt64 if there is none. read
// returns the contents of a file, or "" if it does not exist.
func cgroupLimit(read func(path string) string) int64 {
	limit := int64(math.MaxInt64)
	for line := range strings.Lines(read("/proc/self/cgroup")) {
		group := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(group) < 3 {
			continue
		}
		root, files := "/sys/fs/cgroup", []string{"memory.max", "memory.high"} // above memory.high, the kernel throttles the process
		if group[1] != "" {
			if !slices.Contains(strings.Split(group[1], ","), "memory") {
				continue
			}
			root, files = "/sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
		}
		// In a container, the group's files may be at the root regardless of its path.
		for dir := path.Join("/", group[2]); ; dir = path.Dir(dir) {
			for _, file := range files {
				if n, err := strconv.ParseInt(strings.TrimSpace(read(path.Join(root, dir, file))), 10, 64); err == nil && n > 0 {
					limit = min(limit, n)
				}
			}
			if dir == "/" {
				break
			}
		}
	}
	return limit
}

// ProcKiB returns the number in a line such as "VmSize: 1234 kB", or 0 if the file has no such line.
func ProcKiB(path, key string) uint64 {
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
