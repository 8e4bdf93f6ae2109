package day

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// A Measure is a kind of harm that applications can see.
type Measure string

// The measures. A message counts once for each consumer that should get it.
const (
	lost            Measure = "lost"             // a send or its commit has succeeded, and the consumer never saw the message
	repeats         Measure = "repeats"          // a consumer has processed a message again
	unmarkedRepeats Measure = "unmarked repeats" // a consumer has processed a message again that was not marked as redelivered
	overtaken       Measure = "out of order"     // a consumer has first processed a message after a later one of its sender
	failedSends     Measure = "failed sends"
	failedCommits   Measure = "failed commits"
	falseRollbacks  Measure = "false rollbacks" // a message was stored or removed by a transaction that was reported as rolled back
	errors          Measure = "errors"          // an application had to connect again by itself
	longestPause    Measure = "longest pause"   // the longest time in which a consumer processed no new message, in milliseconds
)

// A Figure is one measure of one flow in one step of the day, for the applications at one tier of the deployment.
type Figure struct {
	Step    Step
	Flow    Flow
	Tier    string // an application whose own router stops must not hide the harm to those of other routers
	Measure Measure
}

func (f Figure) String() string {
	return fmt.Sprintf("%s, %s at the %s: %s", f.Step.Name, f.Flow.Name, f.Tier, f.Measure)
}

func compareFigures(a, b Figure) int {
	return cmp.Or(a.Step.order-b.Step.order, cmp.Compare(a.Flow.Name, b.Flow.Name), cmp.Compare(a.Tier, b.Tier), cmp.Compare(a.Measure, b.Measure))
}

// A Result has the figures of one day, without those that are zero.
type Result map[Figure]int

// String returns a line for each flow at each tier in each step.
func (r Result) String() string {
	var text strings.Builder
	var previous Figure
	for _, f := range slices.SortedFunc(maps.Keys(r), compareFigures) {
		if f.Step != previous.Step || f.Flow != previous.Flow || f.Tier != previous.Tier {
			fmt.Fprintf(&text, "\n%-24s %-13s %-8s", f.Step.Name, f.Flow.Name, f.Tier)
		}
		fmt.Fprintf(&text, " %s %d;", f.Measure, r[f])
		previous = f
	}
	return text.String()
}

// A period is the time that a step has taken. It ends when the next one starts.
type period struct {
	Step
	start, end time.Time
}

// An account turns the events of one application of a stream into figures.
type account struct {
	stream
	tier    string // the tier of the application's router
	ledger  ledger
	periods []period
	result  Result
}

// measure returns the figures of the streams. What happened before the first period does not count, and what happened after the last
// counts for that one.
func measure(l ledger, streams []stream, periods []period) Result {
	result := Result{}
	for _, s := range streams {
		account{s, s.tierOf[s.sender], l, periods, result}.countFailures(s.sender)
		for _, name := range s.consumers {
			a := account{s, s.tierOf[name], l, periods, result}
			a.countFailures(name)
			a.countMissing(name)
			a.measurePauses(a.countProcessing(name))
		}
	}
	return result
}

// count adds one to a measure of the step that has a time.
func (a account) count(m Measure, at time.Time) {
	for _, p := range slices.Backward(a.periods) {
		if !at.Before(p.start) {
			a.result[Figure{p.Step, a.flow, a.tier, m}]++
			return
		}
	}
}

var measureOfFailure = map[string]Measure{failedSend: failedSends, failedCommit: failedCommits, failed: errors}

func (a account) countFailures(name string) {
	for _, e := range a.ledger[name] {
		if m, isFailure := measureOfFailure[e.kind]; isFailure {
			a.count(m, e.at)
		}
	}
}

// countMissing counts the messages for which a consumer's events contradict those of the sender.
func (a account) countMissing(consumer string) {
	processedAt, returnedAt := a.ledger.times(consumer, got, marked), a.ledger.times(consumer, returned)
	for _, e := range a.ledger[a.sender] {
		wasProcessed := !processedAt[e.number].IsZero()
		wasReturned := !returnedAt[e.number].IsZero()
		switch {
		case e.kind == undone && (wasProcessed || wasReturned):
			a.count(falseRollbacks, e.at)
		case e.kind != sent || wasProcessed:
		case wasReturned:
			a.count(falseRollbacks, returnedAt[e.number])
		default:
			a.count(lost, e.at)
		}
	}
}

// countProcessing counts a consumer's repeats and overtaken messages, and returns when it has processed new messages.
func (a account) countProcessing(consumer string) (progress []time.Time) {
	seen, highest := map[int]bool{}, 0
	for _, e := range a.ledger[consumer] {
		switch {
		case !e.isProcessing():
		case seen[e.number]:
			a.count(repeats, e.at)
			if e.kind != marked {
				a.count(unmarkedRepeats, e.at)
			}
		default:
			if e.number < highest {
				a.count(overtaken, e.at)
			}
			seen[e.number] = true
			highest = max(highest, e.number)
			progress = append(progress, e.at)
		}
	}
	return progress
}

// measurePauses raises the longest pause of each step to that of one consumer. A pause that lasts through several steps counts in each.
func (a account) measurePauses(progress []time.Time) {
	for _, p := range a.periods {
		within := slices.DeleteFunc(slices.Clone(progress), func(at time.Time) bool { return at.Before(p.start) || at.After(p.end) })
		figure, previous := Figure{p.Step, a.flow, a.tier, longestPause}, p.start
		for _, at := range append(within, p.end) {
			a.result[figure] = max(a.result[figure], int(at.Sub(previous).Milliseconds()))
			previous = at
		}
	}
}
