package sysmem

import (
	"math"
	"testing"
)

// The lowest limit among the process's control groups applies, with cgroup v1 or v2, and in a container, where the group's path is
// that of the host.
func TestMemoryLimit(t *testing.T) {
	tests := []struct {
		name  string
		files map[string]string
		want  int64
	}{
		{"no groups", nil, math.MaxInt64},
		{"v2", map[string]string{"/proc/self/cgroup": "0::/a/b\n", "/sys/fs/cgroup/a/memory.max": "1000\n", "/sys/fs/cgroup/a/b/memory.max": "max\n"}, 1000},
		{"v2 in a container", map[string]string{"/proc/self/cgroup": "0::/\n", "/sys/fs/cgroup/memory.max": "2000\n"}, 2000},
		{"v2 throttled", map[string]string{"/proc/self/cgroup": "0::/a\n", "/sys/fs/cgroup/a/memory.max": "2000\n", "/sys/fs/cgroup/a/memory.high": "1500\n"}, 1500},
		{"v1", map[string]string{"/proc/self/cgroup": "3:cpu:/x\n2:memory:/x\n0::/\n", "/sys/fs/cgroup/memory/x/memory.limit_in_bytes": "3000\n"}, 3000},
		{"v1 in a container", map[string]string{"/proc/self/cgroup": "2:memory:/docker/0123\n", "/sys/fs/cgroup/memory/memory.limit_in_bytes": "4000\n"}, 4000},
	}
	for _, tt := range tests {
		if got := cgroupLimit(func(path string) string { return tt.files[path] }); got != tt.want {
			t.Errorf("%s: %d, want %d", tt.name, got, tt.want)
		}
	}
}
