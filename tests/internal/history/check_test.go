package history

import (
	"cmp"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A script builds a history of one destination and one reader. Each step takes a second.
type script struct {
	*History
	to     *Destination
	reader *Reader
}

func (s *script) send(result Result, change ...func(*Send)) *Send {
	m := &Send{To: s.to, Producer: "producer", Router: "here", Result: result, Reason: "qd:queue-unavailable"}
	for _, f := range change {
		f(m)
	}
	s.AddSend(m)
	m.Answered += s.Now() + time.Millisecond
	time.Sleep(time.Second)
	return m
}

func (s *script) receive(m *Send, change ...func(*Receipt)) {
	r := &Receipt{ID: m.ID, From: s.reader, Consumer: "consumer", Router: "here", Arrived: s.Now(), Finished: s.Now() + time.Millisecond}
	for _, f := range change {
		f(r)
	}
	s.AddReceipt(r)
	time.Sleep(time.Second)
}

func (s *script) transaction(result Result) *Transaction {
	x := s.AddTransaction(&Transaction{App: "app", Router: "here", With: s.to})
	x.Result = result
	x.Ended = s.Now()
	return x
}

// fault adds a fault that lasts for f.End, or for a second if that is 0.
func (s *script) fault(f Fault) {
	duration := cmp.Or(f.End, time.Second)
	s.AddFault(&f).End = s.Now() + duration
	time.Sleep(duration)
}

// on returns an effect on the path from a router to the broker B.
func on(router string, e Effect) map[Path]Effect {
	return map[Path]Effect{{router, "B"}: e | Interrupted}
}

// timeOut sends a message that gets its result after the longest wait, in an outage.
func (s *script) timeOut(result Result) *Send {
	m := s.send(result, taking(sendPatience))
	s.fault(Fault{Effects: on("here", Offline), End: sendPatience})
	return m
}

func taking(d Time) func(*Send)                { return func(m *Send) { m.Answered = d } }
func in(x *Transaction) func(*Send)            { return func(m *Send) { m.Txn = x } }
func committing(x *Transaction) func(*Receipt) { return func(r *Receipt) { r.Txn = x } }
func grouped(m *Send)                          { m.Group = "g" }
func onFirstLink(m *Send)                      { m.Link = 1 }
func marked(r *Receipt)                        { r.Redelivered = true }
func direct(r *Receipt)                        { r.Direct = true }
func slowly(r *Receipt)                        { r.Finished += time.Minute }
func elsewhere(r *Receipt)                     { r.Consumer, r.Router = "other", "elsewhere" }

func TestCheck(t *testing.T) {
	queue, topic := Destination{Kind: Queue}, Destination{Kind: Topic}
	emptied, durable := Reader{Emptied: true}, Reader{Emptied: true, Durable: true}
	twice := func(s *script, f *Fault, second ...func(*Receipt)) {
		m := s.send(Accepted)
		s.receive(m)
		if f != nil {
			s.fault(*f)
		}
		s.receive(m, second...)
	}
	swapped := func(s *script, change ...func(*Send)) {
		first, second := s.send(Accepted, change...), s.send(Accepted, change...)
		s.receive(second)
		s.receive(first)
	}
	sharded := Destination{Kind: Queue, Sharded: true}
	apart := func(s *script, change ...func(*Send)) {
		s.AddPlacement(s.send(Accepted, change...).ID, "A")
		s.AddPlacement(s.send(Accepted, change...).ID, "B")
	}
	overlapping := func(s *script, change ...func(*Send)) {
		s.receive(s.send(Accepted, change...), slowly)
		s.receive(s.send(Accepted, change...), elsewhere)
	}
	gap := func(s *script) {
		s.send(Accepted)
		s.receive(s.send(Accepted))
	}
	// Another subscriber shows that a commit without an answer has taken effect. The reader gets only a message from some time after its send.
	behindCommit := func(after Time) func(*script) {
		return func(s *script) {
			x := s.transaction(Unknown)
			x.Discharged = 5 * time.Second
			other := s.AddReader(&Reader{Name: "other", Of: s.to})
			m := s.send(Accepted, in(x))
			time.Sleep(after)
			s.receive(s.send(Accepted, func(m *Send) { m.Producer = "other" }))
			s.receive(m, func(r *Receipt) { r.From = other })
		}
	}
	// The router "here" is cut off from second 2 to second 4.
	modifiedAt := func(router string, sent Time) func(*script) {
		return func(s *script) {
			time.Sleep(2 * time.Second)
			s.AddFault(&Fault{Effects: on("here", CutOff|Offline)}).End = 4 * time.Second
			time.Sleep(sent - s.Now())
			s.send(Modified, func(m *Send) { m.Router = router })
		}
	}
	older, missed := Destination{Created: time.Second}, Destination{Created: 3 * time.Second}
	for _, tt := range []struct {
		name   string
		to     Destination
		reader Reader
		run    func(*script)
		want   Kind // "" = no violation
	}{
		{"delivered", queue, emptied, func(s *script) { s.receive(s.send(Accepted)) }, ""},
		{"accepted and lost", queue, emptied, func(s *script) { s.send(Accepted) }, AcceptedLost},
		{"committed and lost", queue, emptied, func(s *script) { s.send(Unknown, in(s.transaction(Committed))) }, AcceptedLost},
		{"modified and lost", queue, emptied, func(s *script) { s.send(Modified) }, UnacceptedLost},
		{"no error and lost", queue, emptied, func(s *script) { s.fault(Fault{}); s.send(NoError) }, UnacceptedLost},
		{"released at a router that was cut off, for a configured queue", queue, emptied, func(s *script) {
			s.fault(Fault{Effects: on("here", CutOff|Offline)})
			s.send(Released)
		}, UnacceptedLost},
		{"modified at a router that is cut off since the creation", missed, emptied, modifiedAt("here", 3*time.Second), ""},
		{"modified at another router", missed, emptied, modifiedAt("there", 3*time.Second), UnacceptedLost},
		{"modified at a router that is no longer cut off", missed, emptied, modifiedAt("here", 5*time.Second), UnacceptedLost},
		{"modified at a router that was cut off after the creation", older, emptied, modifiedAt("here", 3*time.Second), UnacceptedLost},
		{"unknown and lost", queue, emptied, func(s *script) { s.send(Unknown) }, ""},
		{"released without a broker", Destination{Kind: Routed}, emptied, func(s *script) { s.send(Released) }, ""},
		{"accepted and lost without a broker", Destination{Kind: Routed}, emptied, func(s *script) { s.send(Accepted) }, AcceptedLost},
		{"swapped on one link without a broker", Destination{Kind: Routed}, emptied, func(s *script) { swapped(s, onFirstLink) }, OutOfOrder},
		{"swapped after a fault without a broker", Destination{Kind: Routed}, emptied, func(s *script) { s.fault(Fault{}); swapped(s, onFirstLink) }, ""},
		{"rejected", queue, emptied, func(s *script) { s.send(Rejected) }, NeedlessRejection},
		{"rejected in an outage", queue, emptied, func(s *script) { s.timeOut(Rejected) }, ""},
		{"rejected in an outage and delivered", queue, emptied, func(s *script) { s.receive(s.timeOut(Rejected)) }, RefusedDelivered},
		{"rejected in an outage for another reason", queue, emptied, func(s *script) { s.timeOut(Rejected).Reason = "full" }, NeedlessRejection},
		{"failed commit at a small queue", Destination{Pauses: true}, emptied, func(s *script) { s.transaction(RolledBack) }, NeedlessRollback},
		{"in doubt", queue, emptied, func(s *script) { s.send(InDoubt) }, NeedlessRejection},
		{"in doubt at a temporary queue", Destination{Kind: Temporary}, emptied, func(s *script) { s.send(InDoubt) }, NeedlessRejection},
		{"in doubt in an outage and lost", queue, emptied, func(s *script) { s.timeOut(InDoubt) }, ""},
		{"in doubt in an outage and delivered", queue, emptied, func(s *script) { s.receive(s.timeOut(InDoubt)) }, ""},
		{"released and delivered", queue, emptied, func(s *script) { s.receive(s.send(Released)) }, RefusedDelivered},
		{"aborted and delivered", queue, emptied, func(s *script) { s.receive(s.send(Unknown, in(s.transaction(Aborted)))) }, RefusedDelivered},
		{"late beside a flood", queue, emptied, func(s *script) { s.Flooded = true; s.send(Unknown, taking(time.Minute)) }, Starved},
		{"never sent", queue, emptied, func(s *script) { s.receive(&Send{ID: "other"}) }, ForeignMessage},
		{"early", queue, emptied, func(s *script) { s.receive(s.send(Accepted, func(m *Send) { m.Delay = time.Minute })) }, Early},
		{"late", queue, Reader{Ordered: true}, func(s *script) { swapped(s, func(m *Send) { m.Delay = time.Second }) }, Late},
		{"queue bypassed", queue, emptied, func(s *script) { s.receive(s.send(Accepted), direct) }, QueueBypassed},

		{"left behind by a subscriber", topic, Reader{}, func(s *script) { s.receive(s.send(Accepted)); s.send(Accepted) }, ""},
		{"overtaken before an unanswered commit", topic, Reader{}, behindCommit(0), ""},
		{"gap after an unanswered commit", topic, Reader{}, behindCommit(time.Minute), SubscriberGap},
		{"gap", topic, Reader{}, gap, SubscriberGap},
		{"gap in a temporary queue", Destination{Kind: Temporary}, Reader{}, gap, TemporaryEmptied},
		{"gap in a durable subscription", topic, Reader{Durable: true}, gap, AcceptedLost},
		{"gap before a broker confirmed", topic, Reader{Durable: true, Unbacked: true}, gap, SubscriptionNotMade},
		{"a group in two shards", sharded, Reader{}, func(s *script) { apart(s, grouped) }, SplitGroup},
		{"no group in two shards", sharded, Reader{}, func(s *script) { apart(s) }, ""},
		{"a group out of order with shards", sharded, Reader{}, func(s *script) { swapped(s, grouped) }, OutOfOrder},
		{"no group out of order with shards", sharded, Reader{Ordered: true}, func(s *script) { swapped(s) }, ""},
		{"gap with shards", Destination{Kind: Topic, Sharded: true}, durable, gap, ShardMissed},
		{"gap at a site's return", topic, durable, func(s *script) { s.fault(Fault{LosesTail: true}); gap(s) }, FormerSiteServed},
		{"overtaken at a site's return, and left behind", topic, Reader{Durable: true}, func(s *script) {
			s.send(Accepted)
			time.Sleep(time.Minute)
			s.fault(Fault{LosesTail: true})
			s.receive(s.send(Accepted))
		}, ""},
		{"published before the subscription", topic, durable, func(s *script) { s.send(Accepted); s.reader.Confirmed = s.Now() }, ""},
		{"topic bypassed", topic, durable, func(s *script) {
			s.reader = s.AddReader(&Reader{Of: s.to})
			s.receive(s.send(Accepted), direct)
		}, TopicBypassed},

		{"twice without a mark", queue, emptied, func(s *script) { twice(s, &Fault{}) }, UnmarkedDuplicate},
		{"twice after a broker's crash", queue, emptied, func(s *script) { twice(s, &Fault{Effects: on("here", MemoryLost)}, marked) }, ""},
		{"twice after a leader's crash", queue, emptied, func(s *script) {
			s.Clustered = true
			twice(s, &Fault{Effects: on("here", MemoryLost)}, marked)
		}, NeedlessDuplicate},
		{"twice after a failure on the path", queue, emptied, func(s *script) { twice(s, &Fault{Effects: on("here", 0)}, marked) }, NeedlessDuplicate},
		{"twice after an orderly event", queue, emptied, func(s *script) { twice(s, &Fault{Orderly: true}, marked) }, NeedlessDuplicate},
		{"twice after the consumer's crash", queue, emptied, func(s *script) {
			m := s.send(Accepted)
			s.receive(m, func(r *Receipt) { r.Crashed = true })
			s.receive(m, marked)
		}, ""},
		{"twice without any event", queue, emptied, func(s *script) { twice(s, nil, marked) }, NeedlessDuplicate},
		{"twice, long before a failure", queue, emptied, func(s *script) {
			m := s.send(Accepted)
			s.receive(m)
			time.Sleep(time.Minute)
			s.fault(Fault{})
			s.receive(m, marked)
		}, AcknowledgementLost},
		{"twice after the loss of a site", queue, emptied, func(s *script) { twice(s, &Fault{LosesTail: true}) }, ""},

		{"again after a rollback", queue, emptied, func(s *script) {
			m := s.send(Accepted)
			s.receive(m, committing(s.transaction(Aborted)))
			s.receive(m, committing(s.transaction(Committed)), marked)
		}, ""},
		{"not again after a rollback", queue, emptied, func(s *script) { s.receive(s.send(Accepted), committing(s.transaction(Aborted))) }, AcceptedLost},
		{"again after a commit", queue, emptied, func(s *script) {
			m := s.send(Accepted)
			s.receive(m, committing(s.transaction(Committed)))
			s.receive(m, committing(s.transaction(Committed)), marked)
		}, CommittedTwice},
		{"half of a transaction in doubt", queue, emptied, func(s *script) {
			x := s.transaction(Unknown)
			s.receive(s.send(Unknown, in(x)))
			s.send(Unknown, in(x))
		}, PartialTransaction},
		{"failed commit", queue, emptied, func(s *script) { s.transaction(RolledBack) }, NeedlessRollback},
		{"failed commit in an outage", queue, emptied, func(s *script) { s.fault(Fault{Effects: on("here", 0)}); s.transaction(RolledBack) }, ""},

		{"swapped among consumers", queue, emptied, func(s *script) { swapped(s) }, ""},
		{"swapped at one consumer", queue, Reader{Ordered: true}, func(s *script) { swapped(s) }, OutOfOrder},
		{"swapped in a group", queue, emptied, func(s *script) { swapped(s, grouped) }, OutOfOrder},
		{"competing consumers", queue, emptied, func(s *script) { overlapping(s) }, ""},
		{"a group at two consumers", queue, emptied, func(s *script) { overlapping(s, grouped) }, TwoConsumers},
		{"two active consumers", Destination{Exclusive: true}, emptied, func(s *script) { overlapping(s) }, TwoConsumers},
	} {
		t.Run(tt.name, func(t *testing.T) { expectViolation(t, tt.to, tt.reader, tt.run, tt.want) })
	}
}

// Each history is checked with two faults that differ in one respect. Only the first excuses the violation.
func TestExemptions(t *testing.T) {
	queue, topic, temporary := Destination{Kind: Queue}, Destination{Kind: Topic}, Destination{Kind: Temporary}
	here, there := Fault{Orderly: true, Effects: on("here", CutOff|Offline)}, Fault{Orderly: true, Effects: on("there", CutOff|Offline)}
	gap := func(s *script, f Fault) {
		s.send(Accepted)
		s.fault(f)
		s.receive(s.send(Accepted))
	}
	gapAmongBrokers := func(s *script, f Fault) { s.SeveralBrokers = true; gap(s, f) }
	lasting := func(d Time, f Fault) Fault { f.End = d; return f }
	stop := Fault{StopsBroker: true}
	releasedSoon := func(s *script, f Fault) {
		s.fault(f)
		time.Sleep(2 * time.Second)
		s.send(Released)
	}
	for _, tt := range []struct {
		name             string
		to               Destination
		exempt, reported Fault
		run              func(*script, Fault)
		want             Kind
	}{
		{"cut off, twice", queue, here, there, func(s *script, f Fault) {
			m := s.send(Accepted)
			s.receive(m)
			s.fault(f)
			s.receive(m, elsewhere, marked)
		}, NeedlessDuplicate},
		{"cut off, first delivery on its way", queue, here, there, func(s *script, f Fault) {
			m := s.send(Accepted)
			s.fault(f)
			s.receive(m, elsewhere, marked)
			s.receive(m)
		}, UnmarkedDuplicate},
		{"cut off, two consumers", queue, here, there, func(s *script, f Fault) {
			s.receive(s.send(Accepted, grouped), slowly)
			s.fault(f)
			s.receive(s.send(Accepted, grouped), elsewhere)
		}, TwoConsumers},
		{"cut off, overtaken", queue, here, there, func(s *script, f Fault) {
			first, second, prefetched := s.send(Accepted, grouped), s.send(Accepted, grouped), s.Now()
			s.fault(f)
			s.receive(second, elsewhere)
			s.receive(first, func(r *Receipt) { r.Arrived = prefetched })
		}, OutOfOrder},
		{"cut off, later rollback", queue, here, there, func(s *script, f Fault) {
			m, prefetched := s.send(Accepted), s.Now()
			s.fault(f)
			time.Sleep(2 * Recovery)
			s.receive(m, committing(s.transaction(RolledBack)), func(r *Receipt) { r.Arrived = prefetched })
			s.receive(m, marked)
		}, NeedlessRollback},
		{"creation missed", Destination{Created: time.Millisecond}, here, there, func(s *script, f Fault) {
			s.fault(f)
			s.send(Released)
		}, UnacceptedLost},
		{"created between two stops", Destination{Created: time.Second}, stop, Fault{}, func(s *script, f Fault) {
			s.fault(stop)
			time.Sleep(2 * time.Second)
			s.fault(f)
			s.send(Released, func(m *Send) { m.Router = stop.Where })
		}, UnacceptedLost},
		{"not reconnected yet", Destination{Created: time.Second}, stop, Fault{StopsBroker: true, Where: "here"}, releasedSoon, UnacceptedLost},
		{"another broker still away", Destination{Created: time.Second}, lasting(time.Second, stop), lasting(time.Minute, stop), func(s *script, f Fault) {
			end := f.End
			s.AddFault(&f).End = end
			time.Sleep(3 * time.Second)
			s.send(Released)
		}, UnacceptedLost},
		{"uplink silent", Destination{Created: time.Second, Unconfirmed: true}, Fault{Behind: []string{"here"}}, Fault{Behind: []string{"there"}}, releasedSoon, UnacceptedLost},
		{"one outage of two faults", topic, lasting(nodeGrace, here), lasting(Recovery, here), func(s *script, f Fault) {
			end := f.End
			s.AddFault(&f).End = end
			time.Sleep(nodeGrace + time.Second)
			s.AddFault(new(here)).End = s.Now() + 2*Recovery
			time.Sleep(Recovery + time.Second)
			s.send(Accepted)
			time.Sleep(time.Second)
			s.receive(s.send(Accepted))
		}, SubscriberGap},
		{"faults overlap", topic, lasting(2*nodeGrace, here), lasting(nodeGrace, here), func(s *script, f Fault) {
			s.AddFault(new(here)).End = nodeGrace
			gap(s, lasting(f.End-time.Second, f))
		}, SubscriberGap},
		{"memory lost", topic, Fault{Effects: on("here", MemoryLost)}, Fault{}, gap, SubscriberGap},
		{"subscriber apart for long", topic, lasting(nodeGrace+1, here), lasting(nodeGrace, here), gap, SubscriberGap},
		{"another router apart", topic, lasting(time.Hour, here), lasting(time.Hour, there), gap, SubscriberGap},
		{"only a queue moves", topic, lasting(time.Hour, here), lasting(time.Hour, stop), gapAmongBrokers, SubscriberGap},
		{"only broker away", temporary, lasting(nodeGrace+1, stop), lasting(nodeGrace, stop), gap, TemporaryEmptied},
		{"one broker away", temporary, lasting(hostPatience+1, stop), lasting(hostPatience, stop), gapAmongBrokers, TemporaryEmptied},
	} {
		reader := Reader{Router: "here", Emptied: true}
		t.Run(tt.name+"/exempt", func(t *testing.T) { expectViolation(t, tt.to, reader, func(s *script) { tt.run(s, tt.exempt) }, "") })
		t.Run(tt.name+"/reported", func(t *testing.T) {
			expectViolation(t, tt.to, reader, func(s *script) { tt.run(s, tt.reported) }, tt.want)
		})
	}
}

// expectViolation runs a script and checks that its history has exactly one violation of a kind, or none if the kind is "".
func expectViolation(t *testing.T, to Destination, reader Reader, run func(*script), kind Kind) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{History: New(), to: &to}
		reader.Of = s.to
		s.reader = s.AddReader(&reader)
		run(s)
		var got, want []Kind
		for _, v := range s.Check() {
			got = append(got, v.Kind)
		}
		if kind != "" {
			want = []Kind{kind}
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
