package day

import (
	"maps"
	"testing"
	"time"
)

var (
	calm  = Step{Name: "calm", streams: 1}
	crash = Step{Name: "crash", order: 1, stops: 2, streams: 3}

	twoSteps = []period{{calm, time.UnixMilli(100), time.UnixMilli(200)}, {crash, time.UnixMilli(200), time.UnixMilli(300)}}
)

func measureEvents(t *testing.T, events string, consumers ...string) Result {
	l := ledger{}
	if err := l.add(events); err != nil {
		t.Fatal(err)
	}
	return measure(l, []stream{{flow: queues, sender: "s", consumers: consumers}}, twoSteps)
}

func TestCounts(t *testing.T) {
	in := func(s Step, m Measure) Figure { return Figure{s, queues, "", m} }
	for _, tt := range []struct {
		name, events string
		want         Result
	}{
		{"no harm", "110:sent:s:1 111:got:c:1 120:sent:s:2 250:marked:c:2", Result{}},
		{"a loss counts when it was sent", "110:sent:s:1 210:sent:s:2 220:sent:s:3", Result{in(calm, lost): 1, in(crash, lost): 2}},
		{"the warm-up does not count", "90:sent:s:1 91:failed-send:s:0", Result{}},
		{"the end counts for the last step", "110:sent:s:1 111:got:c:1 400:marked:c:1", Result{in(crash, repeats): 1}},
		{"an unmarked repeat", "110:sent:s:1 111:got:c:1 112:got:c:1", Result{in(calm, repeats): 1, in(calm, unmarkedRepeats): 1}},
		{"two are overtaken", "110:got:c:3 111:got:c:1 112:got:c:2", Result{in(calm, overtaken): 2}},
		{"a repeat is not out of order", "110:got:c:1 111:got:c:2 112:marked:c:1", Result{in(calm, repeats): 1}},
		{"failures", "110:failed-send:s:0 210:failed-commit:c:0 211:failed-commit:s:0 212:error:c:0",
			Result{in(calm, failedSends): 1, in(crash, failedCommits): 2, in(crash, errors): 1}},
		{"true rollbacks", "110:undone:s:1 120:sent:s:2 121:returned:c:2 122:marked:c:2", Result{}},
		{"a rolled back send arrives", "110:undone:s:1 111:got:c:1", Result{in(calm, falseRollbacks): 1}},
		{"a rolled back receipt never returns", "110:sent:s:1 210:returned:c:1", Result{in(crash, falseRollbacks): 1}},
	} {
		got := measureEvents(t, tt.events, "c")
		maps.DeleteFunc(got, func(f Figure, _ int) bool { return f.Measure == longestPause })
		if !maps.Equal(got, tt.want) {
			t.Errorf("%s: got %v\nwant %v", tt.name, got, tt.want)
		}
	}
}

func TestEachConsumerMustGetACopy(t *testing.T) {
	if got := measureEvents(t, "110:sent:s:1 111:got:c:1", "c", "d", "e")[Figure{calm, queues, "", lost}]; got != 2 {
		t.Errorf("%d messages are lost, want 2", got)
	}
}

func TestEachTierHasItsOwnFigures(t *testing.T) {
	l := ledger{}
	if err := l.add("110:sent:s:1 111:got:near:1 120:failed-send:s:0"); err != nil {
		t.Fatal(err)
	}
	s := stream{flow: multicast, sender: "s", consumers: []string{"near", "far"}, tierOf: map[string]string{"s": "hubs", "near": "hubs", "far": "sites"}}
	got := measure(l, []stream{s}, twoSteps)
	maps.DeleteFunc(got, func(f Figure, _ int) bool { return f.Measure == longestPause })
	if want := (Result{{calm, multicast, "hubs", failedSends}: 1, {calm, multicast, "sites", lost}: 1}); !maps.Equal(got, want) {
		t.Errorf("got %v\nwant %v", got, want)
	}
}

func TestLongestPause(t *testing.T) {
	for _, tt := range []struct {
		name, events string
		want         [2]int
	}{
		{"a consumer that gets nothing", "", [2]int{100, 100}},
		{"between two messages", "110:got:c:1 180:got:c:2 240:got:c:3 270:got:c:4", [2]int{70, 40}},
		{"up to the end of a step", "110:got:c:1 290:got:c:2", [2]int{90, 90}},
		{"a repeat ends no pause", "110:got:c:1 150:marked:c:1 190:got:c:2", [2]int{80, 100}},
	} {
		r := measureEvents(t, tt.events, "c")
		if got := [2]int{r[Figure{calm, queues, "", longestPause}], r[Figure{crash, queues, "", longestPause}]}; got != tt.want {
			t.Errorf("%s: the steps have pauses of %v ms, want %v", tt.name, got, tt.want)
		}
	}
}

func TestInvalidEventIsAnError(t *testing.T) {
	for _, events := range []string{"110:sent:s", "soon:sent:s:1", "110:sent:s:one"} {
		if err := (ledger{}).add(events); err == nil {
			t.Errorf("%q was recorded, want an error", events)
		}
	}
}
