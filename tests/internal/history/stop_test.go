package history

import (
	"fmt"
	"testing"
	"time"
)

// CFG A28b: two presettled messages are lost at a stop, during another planned fault. One of them is beyond a report of 1.
func TestAStopExcusesOnlyWhatItHasReported(t *testing.T) {
	for reported, want := range map[int]Kind{1: PlannedPresettledLoss, 2: ""} {
		t.Run(fmt.Sprint(reported, " reported"), func(t *testing.T) {
			expectViolation(t, Destination{Kind: Queue, Brokers: []string{"B"}}, Reader{Router: "here", Emptied: true}, func(s *script) {
				s.send(Presettled)
				s.send(Presettled)
				s.fault(Fault{Effects: on("here", Offline), Orderly: true})
				s.fault(Fault{Effects: on("here", RouterLost), Orderly: true, ReportedLost: reported, Struck: s.Now()})
			}, want)
		})
	}
}

// CFG A28b: a message that has waited through a long outage is still at its router when that stops.
func TestALongOutageDoesNotExcuseAnUnreportedLoss(t *testing.T) {
	for reported, want := range map[int]Kind{0: PlannedPresettledLoss, 1: ""} {
		t.Run(fmt.Sprint(reported, " reported"), func(t *testing.T) {
			expectViolation(t, Destination{Kind: Queue, Brokers: []string{"B"}}, Reader{Router: "here", Emptied: true}, func(s *script) {
				s.send(Presettled)
				s.fault(Fault{Effects: on("here", Offline), Orderly: true, End: sendPatience})
				s.fault(Fault{Effects: on("here", RouterLost), Orderly: true, ReportedLost: reported, Struck: s.Now()})
			}, want)
		})
	}
}

// CFG A28b: the first of two messages waits for a paused queue when its router ends. The stop of the next process reports the second.
func TestAStopReportsOnlyTheMessagesOfItsOwnProcess(t *testing.T) {
	for name, c := range map[string]struct {
		firstEndIsOrderly bool
		reported          int
		want              Kind
	}{
		"a crash explains the first":          {false, 1, ""},
		"the second is not reported":          {false, 0, PlannedPresettledLoss},
		"a later count cannot hide a silence": {true, 2, PlannedPresettledLoss},
	} {
		t.Run(name, func(t *testing.T) {
			expectViolation(t, Destination{Kind: Queue, Brokers: []string{"B"}, Pauses: true}, Reader{Router: "here", Emptied: true}, func(s *script) {
				s.send(Presettled)
				s.fault(Fault{Effects: on("here", RouterLost), Orderly: c.firstEndIsOrderly, Struck: s.Now()})
				time.Sleep(time.Hour)
				s.send(Presettled)
				s.fault(Fault{Effects: on("here", Offline), Orderly: true})
				s.fault(Fault{Effects: on("here", RouterLost), Orderly: true, ReportedLost: c.reported, Struck: s.Now()})
			}, c.want)
		})
	}
}
