package queue

import (
	"math"
	"testing"
)

func TestCountsKeepMarksApartFromFailures(t *testing.T) {
	for _, tt := range []struct {
		op            Op
		shown, failed uint32
		suspect       uint8
	}{
		{Op{Kind: Redeliver}, 0, 0, 0},
		{Op{Kind: Redeliver, DeliveryCount: 5}, 5, 5, 0},
		{Op{Kind: Redeliver, DeliveryCount: 5, Suspect: 2}, 7, 5, 2},
		{Op{Kind: Redeliver, DeliveryCount: math.MaxUint32, Suspect: 2}, math.MaxUint32, math.MaxUint32 - 2, 2},
		{Op{Kind: Offer}, 1, 0, 1},
		{Op{Kind: Offer, DeliveryCount: 1}, 1, 0, 1},
		{Op{Kind: Offer, DeliveryCount: 6, Suspect: 1}, 7, 5, 2},
		{Op{Kind: Offer, DeliveryCount: 1, Suspect: MaxSuspect}, MaxSuspect, 0, MaxSuspect},
	} {
		counts := tt.op.Counts()
		if failed, suspect := SplitCounts(counts); uint32(counts) != tt.shown || failed != tt.failed || suspect != tt.suspect {
			t.Errorf("%+v: got shown %d, failed %d, suspect %d", tt, uint32(counts), failed, suspect)
		}
	}
}

func TestSplitCountsBoundsTheMarks(t *testing.T) {
	for _, tt := range []struct {
		counts  uint64
		failed  uint32
		suspect uint8
	}{
		{7, 7, 0}, // as an older release stores it
		{3<<32 | 1, 0, 1},
		{256<<32 | 10, 10 - MaxSuspect, MaxSuspect},
	} {
		if failed, suspect := SplitCounts(tt.counts); failed != tt.failed || suspect != tt.suspect {
			t.Errorf("%#x: got failed %d, suspect %d, want %d, %d", tt.counts, failed, suspect, tt.failed, tt.suspect)
		}
	}
}
