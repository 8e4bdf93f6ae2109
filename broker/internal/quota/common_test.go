package quota

import (
	"testing"
)

// QUEUE 11.2. The limit is 1024, so a queue is large above 32 and has an allowance of 4.
func TestCommonLimitPausesLargeQueuesFirst(t *testing.T) {
	for _, c := range []struct {
		name                  string
		used, declared, size  int64
		paused, midWork, want bool
	}{
		{name: "at three quarters", used: 768, declared: 768, size: 768},
		{name: "large", used: 769, declared: 769, size: 33, want: true},
		{name: "small", used: 896, declared: 896, size: 32},
		{name: "in a transaction", used: 896, declared: 896, size: 500, midWork: true},
		{name: "critical", used: 897, declared: 897, size: 5, midWork: true, want: true},
		{name: "within its allowance", used: 2000, declared: 2000, size: 4},
		{name: "stays paused", used: 737, declared: 737, size: 500, paused: true, want: true},
		{name: "resumes", used: 736, declared: 736, size: 500, paused: true},
		{name: "clients have the rest", used: 1024, declared: 128, size: 128},
	} {
		m := Common{limit: 1024, used: c.used, declared: c.declared}
		if got := m.Pauses(c.size, c.paused, c.midWork); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

// QUEUE 11.1.
func TestLargestBacklogOfAGroupCounts(t *testing.T) {
	var all sharedBacklogs
	var entries [3]Backlog
	var used int64
	for _, step := range []struct {
		entry      int
		selector   string
		size, want int64
	}{{0, "", 10, 10}, {1, "", 10, 10}, {1, "", 1025, 1024}, {2, "x", 5, 1029}, {1, "", 0, 15}, {0, "", 0, 5}, {2, "x", 0, 0}} {
		if used += all.replace(&entries[step.entry], backlogGroup{"t", step.selector}, step.size); used != step.want {
			t.Fatalf("%+v: got %d", step, used)
		}
	}
	if len(all) > 0 {
		t.Errorf("the groups %v are left", all)
	}
}
