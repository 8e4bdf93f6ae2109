package slowconsumer

import "testing"

func TestStep(t *testing.T) {
	const t0 = int64(1000)
	noCredit, blocked := Observation{NoCreditSince: t0}, Observation{BlockedSince: t0}
	for _, tt := range []struct {
		name  string
		from  State
		after int64
		o     Observation
		want  Decision
	}{
		{"nothing blocks", Flowing, 0, Observation{}, Decision{Flowing, false, t0 + StallAfter}},
		{"briefly without credit", Flowing, StallAfter - 1, noCredit, Decision{Flowing, false, t0 + StallAfter}},
		{"without credit", Flowing, StallAfter, noCredit, Decision{Stalled, false, 0}},
		{"lack of credit never abandons", Stalled, 10 * AbandonAfter, noCredit, Decision{Stalled, false, 0}},
		{"briefly blocked", Flowing, 0, blocked, Decision{Flowing, false, t0 + PollInterval}},
		{"briefly blocked without credit", Flowing, StallAfter, Observation{NoCreditSince: t0, BlockedSince: t0},
			Decision{Stalled, false, t0 + StallAfter + PollInterval}},
		{"blocked", Flowing, UnwritableAfter, blocked, Decision{Unwritable, true, 0}},
		{"blocked for long", Unwritable, AbandonAfter, blocked, Decision{Abandoned, true, 0}},
		{"scanned recently", Unwritable, AbandonAfter, Observation{BlockedSince: t0, NextScan: 2 * AbandonAfter},
			Decision{Unwritable, false, 2 * AbandonAfter}},
		{"a router is only stalled", Flowing, AbandonAfter, Observation{BlockedSince: t0, ToRouter: true}, Decision{Stalled, true, 0}},
		{"a trickle does not lead back", Abandoned, UnwritableAfter, blocked, Decision{Abandoned, true, 0}},
	} {
		if got := tt.from.Step(t0+tt.after, tt.o); got != tt.want {
			t.Errorf("%s: got %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

func TestShedsAt(t *testing.T) {
	const t0 = int64(1000)
	for o, want := range map[Observation]int64{
		{}:                                   0,
		{IsUnicast: true}:                    0,
		{NoCreditSince: t0}:                  t0,
		{BlockedSince: t0}:                   t0,
		{NoCreditSince: t0, IsUnicast: true}: t0 + AbandonAfter,
		{BlockedSince: t0, IsUnicast: true}:  t0 + AbandonAfter,
	} {
		if got := o.ShedsAt(); got != want {
			t.Errorf("%+v: got %d, want %d", o, got, want)
		}
	}
}

func TestResume(t *testing.T) {
	for from, want := range map[State]State{Flowing: Flowing, Stalled: Stalled, Unwritable: Stalled, Abandoned: Stalled} {
		if with, without := from.Resume(true), from.Resume(false); with != Flowing || without != want {
			t.Errorf("%v resumes as %v with credit and as %v without, want %v and %v", from, with, without, Flowing, want)
		}
	}
}
