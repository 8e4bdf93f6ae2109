package cluster

import (
	"testing"
	"time"
)

// QUEUE 13.1. The previous entry was proposed at 0, and a change arrives at 11 ms.
func TestWhenAnEntryIsDue(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		sync      time.Duration
		committed int // the messages of the previous entry; 0 = it is in flight
		change    change
		want      time.Duration
	}{
		"a lone sender":         {10 * ms, 2, change{messages: 1}, 11 * ms},
		"an entry in flight":    {10 * ms, 0, change{messages: 1}, 15 * ms},
		"a full entry":          {10 * ms, 0, change{size: maxEntrySize}, 11 * ms},
		"senders are returning": {10 * ms, 32, change{messages: 31}, 12*ms + ms/2},
		"senders have returned": {10 * ms, 32, change{messages: 32}, 11 * ms},
		"a fast disk":           {ms, 32, change{messages: 1}, 11 * ms},
		"lazy":                  {10 * ms, 2, change{lazy: true}, 31 * ms},
		"lazy, at first":        {ms, 0, change{lazy: true}, 16 * ms},
	} {
		var p pacer
		start := time.Now()
		p.proposed(start, tt.sync)
		if tt.committed > 0 {
			p.committed(start.Add(10*ms), 10*ms, tt.committed)
		}
		tt.change.added = start.Add(11 * ms)
		p.add(&tt.change)
		if got := p.due().Sub(start); got != tt.want {
			t.Errorf("%s: due at %v, want %v", name, got, tt.want)
		}
	}
}
