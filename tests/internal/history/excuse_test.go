package history

import (
	"cmp"
	"testing"
	"time"
)

// Each history is checked with each fault. A row lists the results that differ from that without a fault.
func TestOnlyTheRightFaultExcuses(t *testing.T) {
	const all, long = ^Effect(0), 2 * time.Minute
	faults := map[string]Fault{
		"reload":         {Orderly: true},
		"another router": {Effects: on("there", all), End: long},
		"another broker": {Effects: map[Path]Effect{{"here", "C"}: all}, End: long},
		"detour":         {Effects: on("here", 0), Struck: time.Second, End: long},
		"transfer":       {Effects: on("here", 0), Orderly: true},
		"crash":          {Effects: on("here", Offline|MemoryLost), Struck: time.Second, End: 10 * time.Second},
		"long outage":    {Effects: on("here", Offline), Struck: time.Second, End: long},
		"own stop":       {Effects: on("here", Offline|CutOff|RouterLost), Struck: time.Second, Orderly: true},
		"promotion":      {Effects: on("here", Replaced)},
		"slow link":      {Effects: on("here", Offline|CutOff), Congests: true},
	}
	type results = map[string]Kind
	inFlight := func(planned Kind) results {
		return results{"detour": "", "crash": "", "long outage": "", "promotion": "", "transfer": planned, "own stop": planned, "slow link": SlowLinkFails}
	}
	sending := func(result Result, d Time) func(*script) { return func(s *script) { s.send(result, taking(d)) } }
	later := func(step func(*script)) func(*script) {
		return func(s *script) { time.Sleep(9 * time.Second); step(s) }
	}
	rollBack := func(s *script) { s.transaction(RolledBack) }
	for _, tt := range []struct {
		name   string
		run    func(*script)
		want   Kind
		except results
	}{
		{"rejected at once", sending(Rejected, 0), NeedlessRejection, nil},
		{"in doubt at once", sending(InDoubt, 0), NeedlessRejection, results{"promotion": ""}},
		{"rejected after the wait", sending(Rejected, sendPatience), NeedlessRejection, results{"long outage": ""}},
		{"no memory to wait", func(s *script) {
			s.Flooded = true
			s.send(Rejected).Reason = "the router's messageMemory did not allow it to wait"
		}, NeedlessRejection, inFlight("")},
		{"no memory without a flood", func(s *script) {
			s.send(Rejected).Reason = "the router's messageMemory did not allow it to wait"
		}, NeedlessRejection, nil},
		{"accepted late", func(s *script) { s.receive(s.send(Accepted, taking(30*time.Second))) }, Stalled, results{"crash": "", "long outage": ""}},
		{"rolled back", rollBack, NeedlessRollback, inFlight("")},
		{"a later transaction rolled back", later(rollBack), NeedlessRollback, nil},
		{"commit in doubt", func(s *script) { s.transaction(InDoubt) }, NeedlessDoubt, results{"crash": ""}},
		{"presettled and lost", sending(Presettled, 0), PresettledLost, inFlight(PlannedPresettledLoss)},
		{"presettled later and lost", later(sending(Presettled, 0)), PresettledLost, results{"long outage": ""}},
		{"processed twice", func(s *script) {
			m := s.send(Accepted)
			s.receive(m)
			s.receive(m, marked)
		}, NeedlessDuplicate, results{"crash": "", "own stop": StopRepeats, "slow link": SlowLinkFails}},
	} {
		for name, f := range faults {
			want, differs := tt.except[name]
			if !differs {
				want = tt.want
			}
			t.Run(tt.name+"/"+name, func(t *testing.T) {
				expectViolation(t, Destination{Brokers: []string{"B"}}, Reader{Emptied: true}, func(s *script) {
					s.AddFault(new(f)).End = cmp.Or(f.End, time.Second)
					tt.run(s)
				}, want)
			})
		}
	}
}
