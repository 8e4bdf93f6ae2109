package day

import (
	"slices"
	"testing"
)

func TestCompare(t *testing.T) {
	const outage = 2 * 3 * int(outageTolerance/sendInterval) // the step has two stops and three streams
	pause := int(pauseTolerance.Milliseconds())
	for _, tt := range []struct {
		name          string
		figure        Figure
		before, after []int // by day; the last value stays
		worse         bool
		days          int
	}{
		{"equal", Figure{crash, queues, "", repeats}, []int{2}, []int{2}, false, 1},
		{"better", Figure{crash, queues, "", lost}, []int{2}, []int{0}, false, 1},
		{"one more on every day", Figure{crash, queues, "", repeats}, []int{2}, []int{3}, true, mostDays},
		{"a new kind of harm", Figure{calm, transactions, "", failedCommits}, []int{0}, []int{1}, true, mostDays},
		{"bad luck after the change", Figure{crash, queues, "", repeats}, []int{0}, []int{1, 1, 0}, false, 3},
		{"good luck before the change", Figure{crash, queues, "", repeats}, []int{0, 1}, []int{1}, false, 2},
		{"a stored message is lost on one day", Figure{crash, topics, "", lost}, []int{0}, []int{1, 0}, true, mostDays},
		{"stored messages were lost before too", Figure{crash, topics, "", lost}, []int{0, 1}, []int{2, 1}, false, 2},
		{"a pause within the tolerance", Figure{crash, queues, "", longestPause}, []int{900}, []int{900 + pause}, false, 1},
		{"a longer pause", Figure{crash, queues, "", longestPause}, []int{900}, []int{901 + pause}, true, mostDays},
		{"an outage within the tolerance", Figure{crash, multicast, "", lost}, []int{5}, []int{5 + outage}, false, 1},
		{"a longer outage", Figure{crash, plain, "", failedSends}, []int{5}, []int{6 + outage}, true, mostDays},
		{"one long outage before the change", Figure{crash, multicast, "", lost}, []int{5, 5, 5 + outage, 5}, []int{6 + outage}, true, mostDays},
		{"no tolerance without a stop", Figure{calm, multicast, "", lost}, []int{0}, []int{1}, true, mostDays},
		{"no tolerance for a queue's sends", Figure{crash, queues, "", failedSends}, []int{0}, []int{1}, true, mostDays},
	} {
		days := 0
		resultOf := func(values []int) Result {
			if value := values[min(days, len(values))-1]; value > 0 {
				return Result{tt.figure: value}
			}
			return Result{}
		}
		worse := Compare(func(string) (Result, Result) {
			days++
			return resultOf(tt.before), resultOf(tt.after)
		})
		if (len(worse) > 0) != tt.worse || days != tt.days {
			t.Errorf("%s: found %v in %d days, want worse: %v, in %d days", tt.name, worse, days, tt.worse, tt.days)
		}
	}
}

func TestDayIsRepeatedUpToTheLastStepThatLooksWorse(t *testing.T) {
	var asked []string
	worse := Compare(func(last string) (Result, Result) {
		asked = append(asked, last)
		switch len(asked) {
		case 1:
			return Result{}, Result{{calm, queues, "", repeats}: 1, {crash, queues, "", repeats}: 1}
		case 2:
			return Result{}, Result{{calm, queues, "", repeats}: 1}
		}
		return Result{}, Result{}
	})
	if want := []string{wholeDay, crash.Name, calm.Name}; len(worse) > 0 || !slices.Equal(asked, want) {
		t.Errorf("found %v in days that ended with %q, want nothing with %q", worse, asked, want)
	}
}
