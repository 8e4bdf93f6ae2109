package history

import (
	"testing"
	"testing/synctest"
	"time"
)

// attach records a consumer at the router "there", and returns the function with which it leaves.
func (s *script) attach() (leave func()) {
	return s.AddAttachment(&Attachment{To: s.to, Consumer: "consumer", Router: "there"})
}

// backlog sends messages of another producer, all at once and presettled.
func (s *script) backlog(count int) (messages []*Send) {
	for range count {
		m := &Send{To: s.to, Producer: "other", Router: "here", Result: Presettled}
		s.AddSend(m)
		messages = append(messages, m)
	}
	return messages
}

// process takes a second for each message.
func (s *script) process(messages []*Send) {
	for _, m := range messages {
		s.receive(m, func(r *Receipt) { r.Finished += time.Second })
	}
}

// waitDuring sends a message that has its outcome once some steps are done.
func (s *script) waitDuring(steps func()) {
	m := s.send(Accepted)
	steps()
	m.Answered = s.Now()
	s.receive(m, func(r *Receipt) { r.Finished = r.Arrived })
}

func TestOnlyBackpressureExcusesAWait(t *testing.T) {
	const long = 40
	behindNewer := func(count int) func(*script) {
		return func(s *script) {
			s.attach()
			older := s.backlog(10)
			s.waitDuring(func() {
				s.process(older)
				s.process(s.backlog(count))
			})
		}
	}
	for name, tt := range map[string]struct {
		run  func(*script)
		want Kind
	}{
		"behind older messages": {func(s *script) {
			s.attach()
			older := s.backlog(long)
			s.waitDuring(func() { s.process(older) })
		}, ""},
		"overtaken by a few": {behindNewer(overtakeLimit), ""},
		"starved":            {behindNewer(long), Stalled},
		"an idle consumer": {func(s *script) {
			s.attach()
			s.waitDuring(func() { time.Sleep(10 * time.Second) })
		}, Stalled},
		"a pause between older messages": {func(s *script) {
			s.attach()
			older := s.backlog(4)
			s.waitDuring(func() {
				s.process(older[:2])
				time.Sleep(10 * time.Second)
				s.process(older[2:])
			})
		}, Stalled},
		"until a consumer returns": {func(s *script) {
			s.attach()()
			s.waitDuring(func() {
				time.Sleep(time.Minute)
				s.attach()
			})
		}, ""},
		"after a consumer has returned": {func(s *script) {
			s.waitDuring(func() {
				time.Sleep(time.Minute)
				s.attach()
				time.Sleep(10 * time.Second)
			})
		}, Stalled},
		"one of two consumers is away": {func(s *script) {
			s.attach()
			s.attach()()
			s.waitDuring(func() { time.Sleep(time.Minute) })
		}, Stalled},
	} {
		for kind, to := range map[string]Destination{"plain address": {Kind: Routed}, "full queue": {Pauses: true}} {
			t.Run(name+"/"+kind, func(t *testing.T) { expectViolation(t, to, Reader{}, tt.run, tt.want) })
		}
	}
}

// The sender is at "here", and the consumer or creator at "there". The send waits for a minute, as long as the fault lasts.
func TestOnlyAFaultOnItsRoutesExcusesAWait(t *testing.T) {
	brokers := []string{"B"}
	plain := Destination{Kind: Routed, Brokers: []string{Peer("there")}}
	temporary := Destination{Kind: Temporary, CreatorRouter: "there"}
	queue, full, bulk := Destination{Brokers: brokers}, Destination{Brokers: brokers, Pauses: true}, Destination{Brokers: brokers, Bulk: true}
	outage := func(from, to string) Fault { return Fault{Effects: map[Path]Effect{{from, to}: Interrupted | Offline}} }
	slow := func(from, to string) Fault { return Fault{BusyTrip: time.Second, Slows: []Path{{from, to}}} }
	for name, tt := range map[string]struct {
		to    Destination
		fault Fault
		want  Kind
	}{
		"plain address, path to the consumer":  {plain, outage("here", Peer("there")), ""},
		"plain address, another sender's path": {plain, outage("elsewhere", Peer("there")), Stalled},
		"plain address, path to a broker":      {plain, outage("here", "B"), Stalled},
		"temporary queue, sender's path":       {temporary, outage("here", "B"), ""},
		"temporary queue, creator's path":      {temporary, outage("there", "B"), ""},
		"temporary queue, another path":        {temporary, outage("elsewhere", "B"), Stalled},
		"temporary queue, path to a peer":      {temporary, outage("here", Peer("there")), Stalled},
		"full queue, consumer's path":          {full, outage("there", "B"), ""},
		"full queue, another path":             {full, outage("elsewhere", "B"), Stalled},
		"queue, consumer's path":               {queue, outage("there", "B"), Stalled},
		"bulk, slow link":                      {bulk, slow("here", "B"), ""},
		"bulk, slow link elsewhere":            {bulk, slow("there", "B"), Stalled},
		"queue, slow link":                     {queue, slow("here", "B"), Stalled},
	} {
		t.Run(name, func(t *testing.T) {
			tt.fault.End = time.Minute
			expectViolation(t, tt.to, Reader{}, func(s *script) {
				s.attach()
				s.waitDuring(func() { s.fault(tt.fault) })
			}, tt.want)
		})
	}
}

// The commit waits for 20 seconds, and then through an outage until it is in doubt.
func TestOutageThatStartsWhileACommitWaits(t *testing.T) {
	for name, tt := range map[string]struct {
		isBacklogged bool
		outage       Time
		want         Kind
	}{
		"behind a backlog":   {true, commitPatience, ""},
		"in doubt too early": {true, commitPatience / 2, NeedlessDoubt},
		"no cause before it": {false, commitPatience, Stalled},
	} {
		t.Run(name, func(t *testing.T) {
			expectViolation(t, Destination{Pauses: true}, Reader{}, func(s *script) {
				s.attach()
				x := s.transaction(InDoubt)
				if tt.isBacklogged {
					s.process(s.backlog(20))
				} else {
					time.Sleep(20 * time.Second)
				}
				s.fault(Fault{Effects: on("here", Offline), End: tt.outage})
				x.Ended = s.Now()
			}, tt.want)
		})
	}
}

// QUEUE 5.10: the router holds such a commit, and fails it only if the message does not follow.
func TestRollbackOfACommitAheadOfItsMessage(t *testing.T) {
	const overtaken = "the commit may have overtaken its messages"
	for name, tt := range map[string]struct {
		pauses bool // and has no consumer
		held   Time
		reason string
		want   Kind
	}{
		"held in vain":          {true, commitPatience, overtaken, ""},
		"not held":              {true, time.Second, overtaken, NeedlessRollback},
		"another reason":        {true, commitPatience, "lost", NeedlessRollback},
		"no cause for the wait": {false, commitPatience, overtaken, Stalled},
	} {
		t.Run(name, func(t *testing.T) {
			expectViolation(t, Destination{Pauses: tt.pauses}, Reader{}, func(s *script) {
				x := s.transaction(RolledBack)
				x.MayBuffer, x.Reason, x.Ended = true, tt.reason, tt.held
				s.send(Unknown, in(x)).Overtaken = true
			}, tt.want)
		})
	}
}

// Four messages are sent at once, and get their outcomes 4 s apart.
func TestOnlyAFullSessionWindowExcusesAWait(t *testing.T) {
	for _, c := range []struct {
		frames int
		isSlow bool
		want   int
	}{{0, true, 3}, {1, true, 0}, {1, false, 3}, {2, true, 3}, {16, true, 3}} {
		synctest.Test(t, func(t *testing.T) {
			h, to := New(), &Destination{}
			h.SessionFrames = c.frames
			if c.isSlow {
				h.AddFault(&Fault{BusyTrip: time.Millisecond, Slows: []Path{{"here", "B"}}}).End = time.Minute
			}
			for i := range 4 {
				h.AddSend(&Send{To: to, Producer: "producer", Router: "here", Result: Accepted, Answered: time.Duration(i+1) * 4 * time.Second})
			}
			if got := h.Check(); len(got) != c.want {
				t.Errorf("%+v gives the violations %v", c, got)
			}
		})
	}
}
