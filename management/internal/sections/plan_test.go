package sections

import (
	"testing"

	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/queuelink"
)

// A store keeps the digests of the sections that were applied. If an upgrade changed them, every section would count as edited.
func TestDigestsOfSectionsAreThoseOfEarlierReleases(t *testing.T) {
	d := queue.Definition{
		Name: "q", Durable: true, MaxCount: 1, Ring: true, PersistAll: true, SingleActiveConsumer: true, MaxDeliveryAttempts: 2,
		Topic: queue.Topic{Enabled: true, Drop: true, ExpirySeconds: 3}, DefaultTTL: 4, MaxTTL: 5, Backoff: queue.Backoff{Delay: 6, Multiplier: 7, Max: 8},
		Waypoint: true, Role: queue.Bridging, Events: queue.AllEvents, Bridge: queue.Bridge{Source: "s", Sync: true}, Access: queue.Access{User: "u"},
	}
	if got, want := digestOf(d), "f9af020c9fc71358"; got != want {
		t.Errorf("got the digest %s, want %s", got, want)
	}
}

func TestOnlyARequestEndsTheRetriesOfASection(t *testing.T) {
	wanted := queue.Definition{Name: "q", Waypoint: true, AckTimeout: 5}
	declared := &queue.Definition{Name: "q", Waypoint: true}
	for name, tt := range map[string]struct {
		before, after *queue.Definition
		superseded    bool
	}{
		"nothing changes":                       {declared, declared, false},
		"a request changes the queue":           {declared, &queue.Definition{Name: "q", Waypoint: true, MaxCount: 1}, true},
		"a request deletes the queue":           {declared, nil, true},
		"a request creates the queue":           {nil, declared, true},
		"a template creates the queue":          {nil, &queue.Definition{Name: "q"}, false},
		"the queue deletes itself":              {&queue.Definition{Name: "q", Lifetime: queue.WithoutLinksOrMessages}, nil, false},
		"a request deletes a topic of its name": {&queue.Definition{Name: "q", Waypoint: true, Topic: queue.Topic{Enabled: true}}, nil, false},
	} {
		h := fakeHost{}
		h.set(tt.before)
		p := NewPlan(h, Store{}, 0)
		p.NoteFailed(&wanted)
		h.set(tt.after)
		if failed, superseded := p.failureOf(&wanted, digestOf(wanted), p.stored()["q"]); !failed || superseded != tt.superseded {
			t.Errorf("%s: failed %v, superseded %v", name, failed, superseded)
		}
		h.set(nil)
		clear(p.record.Failed) // as a leader of release 0.2.0 does
		if failed, _ := p.failureOf(&wanted, digestOf(wanted), nil); !failed {
			t.Errorf("%s: the missing queue is not retried after an older leader", name)
		}
	}
}

// A fakeHost is one broker. Each of its queues has 10 messages.
type fakeHost map[string]*queue.Definition

// set replaces the queue q, or with nil deletes it.
func (h fakeHost) set(d *queue.Definition) {
	delete(h, "q")
	if d != nil {
		h["q"] = d
	}
}

func (fakeHost) Define(e *config.Entity) (*queue.Definition, error) {
	return &queue.Definition{Name: e.Str("name"), Durable: true, Waypoint: true, Ring: true, MaxCount: e.Int("maxCount"), DeadLetterAddress: e.Str("deadLetterAddress")}, nil
}

func (h fakeHost) DefineWith(e *config.Entity, _ Defaults) (*queue.Definition, error) {
	return h.Define(e)
}

func (fakeHost) Value(d *queue.Definition, attribute string) any {
	switch attribute {
	case "maxCount":
		return d.MaxCount
	case "limitPolicy":
		return "ring"
	}
	return nil
}

func (h fakeHost) Queues(string) (all []Queue) {
	for _, d := range h {
		all = append(all, Queue{Definition: d, Count: 10})
	}
	return all
}

func (h fakeHost) Lookup(_, name string) *queue.Definition { return h[name] }
func (fakeHost) Warnf(string, ...any)                      {}
func (fakeHost) Templates(string) *queuelink.Templates[*config.Entity] {
	return new(queuelink.Templates[*config.Entity])
}

// A site is a store with the ring queue q, and the file of one router.
type site struct {
	host        fakeHost
	store       Store
	file        *config.Entity
	now, readAt int64
}

func (s *site) limit() int64 {
	if d := s.host["q"]; d != nil {
		return d.MaxCount
	}
	return 0
}

func (s *site) apply(step *Step) {
	if step.Applies {
		s.host["q"], _ = s.host.Define(step.Section)
	}
}

func (s *site) start(file *config.Entity, readAt int64) {
	p := NewPlan(s.host, s.store, readAt)
	steps := p.Start([]*config.Entity{file})
	s.apply(steps[0])
	if _, store := p.FinishStart(steps, nil); store {
		s.store.Record = p.Record()
	}
}

func (s *site) reload(file *config.Entity, fails bool) {
	p := NewPlan(s.host, s.store, s.now)
	step := p.Edit(file)
	s.file, s.readAt = file, s.now
	if fails {
		p.NoteFailed(step.wanted)
	} else {
		s.apply(step)
		p.NoteApplied(file)
	}
	s.store.Record = p.Record()
}

func TestTheLaterOfAnEditAndARequestWinsInAnyOrder(t *testing.T) {
	const length = 4
	events := []string{"restart", "edit and restart", "edit and reload", "failed reload", "retry", "update", "delete", "outdated leader"}
	first := parseFile(t, "queue {\n name: q\n limitPolicy: ring\n maxCount: 9\n}\n").Of("queue")[0]
	for _, clustered := range []bool{false, true} {
		for order := range 1 << (3 * length) {
			s := site{host: fakeHost{}, store: Store{Clustered: clustered}, file: first, now: 1, readAt: 1}
			s.start(first, 1)
			var history []string
			owed := false   // an edit has failed, and no request has followed
			var found int64 // the limit at that failure
			for i := range int64(length) {
				s.now++
				event, want, edited := events[order>>(3*i)&7], s.limit(), WithAttribute(first, "maxCount", 8-i)
				history = append(history, event)
				if (event == "restart" || event == "retry") && owed && s.limit() == found {
					want, owed = s.file.Int("maxCount"), false
				}
				switch event {
				case "restart":
					s.readAt = s.now
					s.start(s.file, s.readAt)
				case "edit and restart":
					s.file, s.readAt, want, owed = edited, s.now, 8-i, false
					s.start(s.file, s.readAt)
				case "edit and reload":
					want, owed = 8-i, false
					s.reload(edited, false)
				case "failed reload":
					owed, found = true, want
					s.reload(edited, true)
				case "retry":
					p := NewPlan(s.host, s.store, s.readAt)
					for _, step := range p.Retry([]*config.Entity{s.file}) {
						s.apply(step)
						p.NoteApplied(s.file)
					}
					s.store.Record = p.Record()
				case "update":
					want = 100 + i
					s.host["q"], _ = s.host.Define(WithAttribute(first, "maxCount", want))
				case "delete":
					want = 0
					s.host.set(nil)
				case "outdated leader":
					if clustered {
						s.start(first, 1)
					}
				}
				if s.limit() != want {
					t.Fatalf("clustered %v, %q: the limit is %d, want %d; the record is %s", clustered, history, s.limit(), want, s.store.Record)
				}
			}
		}
	}
}

func TestSingleBrokerAppliesAnEditWhateverItsRecordAndClock(t *testing.T) {
	old := parseFile(t, "queue {\n name: q\n maxCount: 9\n}\n").Of("queue")[0]
	d, _ := fakeHost{}.Define(old)
	ofRelease050 := `{"digests":{"q":"` + digestOf(*d) + `"},"readAt":5000,"since":5000,"settings":{"queue q":{"values":{"maxCount":{"applied":"maxCount=9"}}}}}`
	for _, tt := range []struct {
		record       string
		inFile, want int64
	}{{ofRelease050, 9, 100}, {ofRelease050, 7, 7}, {"", 9, 9}} {
		s := site{host: fakeHost{}, store: Store{Record: tt.record}}
		s.host["q"], _ = s.host.Define(WithAttribute(old, "maxCount", int64(100)))
		if s.start(WithAttribute(old, "maxCount", tt.inFile), 1); s.limit() != tt.want {
			t.Errorf("%+v: the limit is %d", tt, s.limit())
		}
	}
}
