package queue

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
)

func TestLimitsAreResolvedFromSettingsAndDefaults(t *testing.T) {
	n := func(v int64) *int64 { return &v }
	book := Defaults{QueueLimit: 10000, FlowStop: 90, FlowResume: 75}
	off := Defaults{QueueLimit: 10000}
	tests := []struct {
		name    string
		given   Limits
		def     Defaults
		ring    bool
		want    string // max/stop/resume by count, by size
		ignored []string
		err     string
	}{
		{name: "nothing", def: StandardDefaults, want: "0/0/0 104857600/83886080/73400320"},
		{name: "the manual's percentages", def: book, want: "0/0/0 10000/9000/7500"},
		{name: "stop is rounded, resume is truncated", given: Limits{MaxCount: n(7), MaxSize: n(13)}, def: book, want: "7/6/5 13/12/9"},
		{name: "half is rounded up", given: Limits{MaxCount: n(5)}, def: Defaults{FlowStop: 90, FlowResume: 90}, want: "5/5/4 0/0/0"},
		{name: "largest values", given: Limits{MaxSize: n(math.MaxInt64)}, def: Defaults{FlowStop: 100, FlowResume: 100}, want: "0/0/0 9223372036854775807/9223372036854775807/9223372036854775807"},
		{name: "a resume truncated to 0 equals stop", given: Limits{MaxCount: n(1)}, def: StandardDefaults, want: "1/1/1 104857600/83886080/73400320"},
		{name: "all given", given: Limits{n(5000), n(4000), n(3000), n(10000), n(8000), n(6000)}, def: book, want: "5000/4000/3000 10000/8000/6000"},
		{name: "resume 0 is stop", given: Limits{FlowStopCount: n(100), FlowResumeCount: n(0)}, def: off, want: "0/100/100 10000/0/0"},
		{name: "stop below the default of resume", given: Limits{MaxCount: n(1000), FlowStopCount: n(600)}, def: off, want: "1000/600/600 10000/0/0"},
		{name: "off by 0", given: Limits{MaxCount: n(10), FlowStopCount: n(0), FlowStopSize: n(0)}, def: book, want: "10/0/0 10000/0/0"},
		{name: "off for the broker", given: Limits{MaxCount: n(10)}, def: off, want: "10/0/0 10000/0/0"},
		{name: "off for the broker, on for the queue", given: Limits{MaxCount: n(10), FlowStopCount: n(8)}, def: off, want: "10/8/8 10000/0/0"},
		{name: "a ring", ring: true, given: Limits{MaxCount: n(10)}, def: book, want: "10/0/0 10000/0/0"},
		{name: "resume without stop", given: Limits{FlowResumeCount: n(5)}, def: book, want: "0/0/0 10000/9000/7500", ignored: []string{"flowResumeCount"}},

		{name: "resume above stop", given: Limits{FlowStopCount: n(4), FlowResumeCount: n(5)}, def: book, err: "flowResumeCount: 5 is more than flowStopCount"},
		{name: "stop above the maximum", given: Limits{MaxSize: n(4), FlowStopSize: n(5)}, def: book, err: "flowStopSize: 5 is more than maxSize"},
		{name: "below 0", given: Limits{MaxSize: n(-4)}, def: book, err: "maxSize: -4"},
		{name: "a ring without a limit", ring: true, given: Limits{MaxSize: n(0)}, def: book, err: "maxCount: a ring"},
	}
	for _, tt := range tests {
		d := Definition{Ring: tt.ring}
		ignored, err := tt.given.Resolve(&d, tt.def)
		if tt.err != "" || err != nil {
			if err == nil || tt.err == "" || !strings.HasPrefix(err.Error(), tt.err) {
				t.Errorf("%s: error %v, want %q", tt.name, err, tt.err)
			}
			continue
		}
		got := fmt.Sprintf("%d/%d/%d %d/%d/%d", d.MaxCount, d.FlowStopCount, d.FlowResumeCount, d.MaxSize, d.FlowStopSize, d.FlowResumeSize)
		if got != tt.want || !slices.Equal(ignored, tt.ignored) {
			t.Errorf("%s: got %s, ignored %q; want %s, %q", tt.name, got, ignored, tt.want, tt.ignored)
		}
	}
}

func TestDefaultsInPerCentAreChecked(t *testing.T) {
	for _, tt := range []struct {
		d    Defaults
		name string
	}{
		{StandardDefaults, ""},
		{Defaults{}, ""},
		{Defaults{FlowStop: 101}, "defaultFlowStopThreshold"},
		{Defaults{FlowStop: 70, FlowResume: 80}, "defaultFlowResumeThreshold"},
		{Defaults{FlowStop: -1, FlowResume: -1}, "defaultFlowStopThreshold"},
		{Defaults{QueueLimit: -1}, "defaultQueueLimit"},
	} {
		if err := tt.d.Check(); (err == nil) != (tt.name == "") || err != nil && !strings.HasPrefix(err.Error(), tt.name+":") {
			t.Errorf("%+v: error %v, want one of %q", tt.d, err, tt.name)
		}
	}
}

// StandardDefaults apply to a broker that configures no defaults.
var StandardDefaults = Defaults{QueueLimit: 104857600, FlowStop: 80, FlowResume: 70}
