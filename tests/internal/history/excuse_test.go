package history

import (
	"cmp"
	"fmt"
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
		"slow link":      {BusyTrip: time.Second},
	}
	type results = map[string]Kind
	inFlight := func(planned Kind) results {
		return results{"detour": "", "crash": "", "long outage": "", "promotion": "", "transfer": planned, "own stop": planned}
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
		}, NeedlessDuplicate, results{"crash": "", "own stop": StopRepeats}},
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

func TestPresettledLossAtAPlannedChange(t *testing.T) {
	const switchover = Replaced | MemoryLost
	queue, topic, temporary := Destination{Kind: Queue}, Destination{Kind: Topic}, Destination{Kind: Temporary}
	for name, tt := range map[string]struct {
		to      Destination
		durable bool
		effect  Effect
		want    Kind
	}{
		"non-durable subscription, switchover": {topic, false, switchover, ""},
		"non-durable subscription, transfer":   {topic, false, 0, PlannedPresettledLoss},
		"temporary queue, memory lost":         {temporary, false, MemoryLost, ""},
		"temporary queue, transfer":            {temporary, false, 0, PlannedPresettledLoss},
		"durable subscription, switchover":     {topic, true, switchover, PlannedPresettledLoss},
		"queue, switchover":                    {queue, false, switchover, PlannedPresettledLoss},
	} {
		t.Run(name, func(t *testing.T) {
			tt.to.Brokers = []string{"B"}
			expectViolation(t, tt.to, Reader{Router: "here", Emptied: true, Durable: tt.durable}, func(s *script) {
				s.send(Presettled)
				s.fault(Fault{Effects: on("here", tt.effect), Orderly: true})
			}, tt.want)
		})
	}
}

// QUEUE 5.10
func TestRollbackForLackOfCredit(t *testing.T) {
	const overtaken = "the commit may have overtaken its messages"
	for name, tt := range map[string]struct {
		mayBuffer, outOfCredit bool
		reason                 string
		want                   Kind
	}{
		"out of credit":        {true, true, overtaken, ""},
		"credit left":          {true, false, overtaken, NeedlessRollback},
		"a library that waits": {false, true, overtaken, NeedlessRollback},
		"another reason":       {true, true, "lost", NeedlessRollback},
	} {
		t.Run(name, func(t *testing.T) {
			expectViolation(t, Destination{}, Reader{}, func(s *script) {
				x := s.transaction(RolledBack)
				x.MayBuffer, x.OutOfCredit, x.Reason = tt.mayBuffer, tt.outOfCredit, tt.reason
			}, tt.want)
		})
	}
}

// Each fault has a detour, and has lasted for a minute when the message is sent.
func TestSlowPathExcusesOnlyAWait(t *testing.T) {
	const long, delay = 2 * time.Minute, 200 * time.Millisecond
	here, there := on("here", 0), on("there", 0)
	crossed, other := []Path{{"here", "B"}}, []Path{{"there", "B"}, {"here", "C"}}
	for name, tt := range map[string]struct {
		fault Fault
		wait  Time
		want  Kind
	}{
		"silence":               {Fault{Effects: here, End: long}, 7 * time.Second, Stalled},
		"delay":                 {Fault{Effects: here, End: long, Delay: delay}, 7 * time.Second, ""},
		"beyond the delay":      {Fault{Effects: here, End: long, Delay: delay}, 10 * time.Second, Stalled},
		"delay elsewhere":       {Fault{Effects: there, End: long, Delay: delay}, 7 * time.Second, Stalled},
		"earlier delay":         {Fault{Effects: here, End: 59 * time.Second, Delay: delay}, 7 * time.Second, Stalled},
		"fair share":            {Fault{End: long, BusyTrip: time.Second, Slows: crossed}, 7 * time.Second, ""},
		"share of other routes": {Fault{End: long, BusyTrip: time.Second, Slows: other}, 7 * time.Second, Stalled},
		"beyond the share":      {Fault{End: long, BusyTrip: time.Second, Slows: crossed}, 9 * time.Second, Stalled},
		"slow link as damage":   {Fault{Effects: here, End: long, BusyTrip: time.Second}, 30 * time.Second, ""},
		"beyond its end":        {Fault{Effects: here, End: long, BusyTrip: time.Second}, 70 * time.Second, Stalled},
		"slow link elsewhere":   {Fault{Effects: there, End: long, BusyTrip: time.Second}, 30 * time.Second, Stalled},
	} {
		t.Run(name, func(t *testing.T) {
			expect := func(step func(*script), want Kind) {
				expectViolation(t, Destination{Brokers: []string{"B"}}, Reader{Emptied: true}, func(s *script) {
					s.AddFault(new(tt.fault)).End = tt.fault.End
					time.Sleep(time.Minute)
					step(s)
				}, want)
			}
			expect(func(s *script) { s.receive(s.send(Accepted, taking(tt.wait))) }, tt.want)
			expect(func(s *script) { s.send(Rejected, taking(sendPatience)) }, NeedlessRejection)
		})
	}
}

// The message expires after a second, and reaches its consumer after a minute.
func TestOnlyASlowLinkOnItsRouteExcusesAnExpiredMessage(t *testing.T) {
	const long = 2 * time.Minute
	for name, tt := range map[string]struct {
		slows      Path
		start, end Time
		want       Kind
	}{
		"on the route":        {Path{"here", "B"}, 0, long, ""},
		"the sender's router": {Path{"there", "B"}, 0, long, ExpiredDelivered},
		"another broker":      {Path{"here", "C"}, 0, long, ExpiredDelivered},
		"at its end":          {Path{"here", "B"}, 0, time.Minute, ""},
		"after its end":       {Path{"here", "B"}, 0, 50 * time.Second, ExpiredDelivered},
		"expired before it":   {Path{"here", "B"}, 30 * time.Second, long, ExpiredDelivered},
	} {
		t.Run(name, func(t *testing.T) {
			expectViolation(t, Destination{Brokers: []string{"B"}}, Reader{Emptied: true}, func(s *script) {
				f := s.AddFault(&Fault{BusyTrip: time.Second, Slows: []Path{tt.slows}})
				f.Start, f.End = tt.start, tt.end
				m := s.send(Accepted, func(m *Send) { m.Router, m.TTL = "there", time.Second })
				time.Sleep(time.Minute)
				s.receive(m)
			}, tt.want)
		})
	}
}

func TestOnlySendersToABusyPlainAddressKeepWaiting(t *testing.T) {
	plain, other, queue := &Destination{Kind: Routed}, &Destination{Kind: Routed}, &Destination{Kind: Queue}
	for name, tt := range map[string]struct {
		to, consumed *Destination
		ago          Time
		want         bool
	}{
		"busy":            {plain, plain, time.Second, true},
		"idle":            {plain, plain, time.Hour, false},
		"another address": {plain, other, time.Second, false},
		"queue":           {queue, queue, time.Second, false},
		"unknown":         {nil, plain, time.Second, false},
	} {
		h := New()
		h.receipts = []*Receipt{{From: &Reader{Of: tt.consumed}, Started: -tt.ago}}
		if got := h.IsWorkedOff(tt.to, time.Minute); got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

// A message that waited in its library at the commit may still have been part of it.
func TestLossOfAnOvertakenMessage(t *testing.T) {
	for name, tt := range map[string]struct {
		durable, isStored bool
		effect            Effect
		want              Kind
	}{
		"durable subscription":                       {true, false, MemoryLost, CommitOvertakes},
		"durable subscription, stored for another":   {true, true, MemoryLost, AcceptedLost},
		"non-durable subscription":                   {false, false, 0, CommitOvertakes},
		"non-durable subscription, stored elsewhere": {false, true, 0, SubscriberGap},
		"non-durable subscription, memory lost":      {false, false, MemoryLost, ""},
	} {
		t.Run(name, func(t *testing.T) {
			reader := Reader{Router: "here", Emptied: true, Durable: tt.durable}
			expectViolation(t, Destination{Kind: Topic, Brokers: []string{"B"}}, reader, func(s *script) {
				m := s.send(Unknown, in(s.transaction(Committed)), func(m *Send) { m.Overtaken = true })
				if tt.isStored {
					s.receive(m, func(r *Receipt) { r.From = s.AddReader(&Reader{Name: "other", Of: s.to}) })
				}
				s.fault(Fault{Effects: on("here", tt.effect)})
			}, tt.want)
		})
	}
}

// A stop ends one consumer, and cuts another off that is behind the stopped router. Only the stopped router's own consumer must be spared
// a repeat, whichever of them processes the message first.
func TestStopRepeatsOnlyTheMessagesOfItsOwnConsumers(t *testing.T) {
	for holder, want := range map[string]Kind{"here": StopRepeats, "behind": ""} {
		for _, isPrefetched := range []bool{false, true} {
			t.Run(fmt.Sprint(holder, "/", isPrefetched), func(t *testing.T) {
				expectViolation(t, Destination{Brokers: []string{"B"}}, Reader{Emptied: true}, func(s *script) {
					m, arrived := s.send(Accepted), s.Now()
					first := func() { s.receive(m, func(r *Receipt) { r.Router, r.Consumer, r.Arrived = holder, "first", arrived }) }
					if !isPrefetched {
						first()
					}
					s.fault(Fault{Orderly: true, Effects: map[Path]Effect{
						{"here", "B"}: Interrupted | CutOff | RouterLost, {"behind", "B"}: Interrupted | CutOff,
					}})
					s.receive(m, marked)
					if isPrefetched {
						first()
					}
				}, want)
			})
		}
	}
}
