package txn

import (
	"slices"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A world plays the router and its brokers. Its steps are all that can happen next.
type world struct {
	steps     []*func()
	losses    int                       // that may still happen
	committed map[queuelink.Host]uint64 // the work that each commit has stated
	results   []*amqp.Error
	links     int
	slow      bool // the work arrives after an early commit has timed out
}

func (w *world) add(f func()) (cancel func()) {
	w.steps = append(w.steps, &f)
	return func() { w.steps = slices.DeleteFunc(w.steps, func(g *func()) bool { return g == &f }) }
}

func (w *world) After(_ time.Duration, f func()) func() { return w.add(f) }
func (w *world) Done(_ bool, err *amqp.Error)           { w.results = append(w.results, err) }
func (*world) HostsOf(string) []queuelink.Host          { return nil }
func (*world) InTransit() bool                          { return false }
func (*world) Delay(func()) bool                        { return false }
func (*world) Waiting(func() bool)                      {}
func (*world) Unblock()                                 {}
func (*world) Warnf(string, ...any)                     {}

func (w *world) Dial(to queuelink.Address, c *Control) Link {
	l := &fakeLink{w: w, host: to.Host, control: c}
	w.links++
	l.later(func() { c.Attached(&amqp.Attach{}) })
	if w.losses > 0 {
		w.losses--
		l.later(func() { c.Fail(queuelink.ErrLinkLost) })
	}
	return l
}

type fakeLink struct {
	w       *world
	host    queuelink.Host
	control *Control
	cancels []func()
}

func (l *fakeLink) later(f func()) { l.cancels = append(l.cancels, l.w.add(f)) }

func (l *fakeLink) Close() {
	l.w.links--
	for _, cancel := range l.cancels {
		cancel()
	}
}

func (l *fakeLink) Send(id amqp.Serial, message []byte) {
	command, _ := queuelink.ParseCommand(message)
	l.later(func() {
		answer := amqp.StateAccepted
		switch {
		case l.w.slow && command.Early && command.Op == queuelink.Commit:
			answer = amqp.AppendRejected(nil, &amqp.Error{Condition: queuelink.TooEarly})
		case command.Op == queuelink.Commit, command.Op == queuelink.Resolve && l.w.committed[l.host] > 0:
			l.w.committed[l.host], answer = command.Work, queuelink.Declared(nil)
		case command.Op == queuelink.Resolve:
			answer = amqp.AppendRejected(nil, &amqp.Error{Condition: queuelink.Rollback})
		}
		l.later(func() { l.control.Answer(id, answer) })
	})
}

type path struct {
	queue   string
	failure *amqp.Error
}

func (p path) Queue() string               { return p.queue }
func (p path) Status() (bool, *amqp.Error) { return false, p.failure }

// QUEUE 5.5, 8.4: in every order of attaches, commands, answers, timers and losses, a discharge gets one answer. That is true, and a commit
// has all the work. Each transaction starts with one piece at the broker A.
func TestEveryOrderOfADischarge(t *testing.T) {
	temporary := queuelink.TemporaryName("x", false, queuelink.NewHost("B", "b"))
	late := func(host queuelink.Host) func(*world, *Transaction) {
		return func(w *world, x *Transaction) {
			x.Await()
			w.add(func() {
				x.AddAwaited(host, path{queue: "q"})
				x.client.Resume()
			})
		}
	}
	for name, c := range map[string]struct {
		more     func(*world, *Transaction)
		rollback bool
		losses   int
		work     uint64 // at A; 0 = it must never commit
	}{
		"commit":                         {losses: 3, work: 1},
		"rollback":                       {losses: 3, rollback: true},
		"slow work":                      {func(w *world, _ *Transaction) { w.slow = true }, false, 2, 1},
		"delayed work":                   {late("A"), false, 2, 2},
		"delayed work at another broker": {late("B"), false, 2, 0},
		"lost work": {func(w *world, x *Transaction) {
			x.Await()
			w.add(func() { x.FailAwaited("lost") })
		}, false, 2, 0},
		"refused work":  {func(_ *world, x *Transaction) { x.Fail("refused") }, false, 2, 0},
		"lost path":     {func(_ *world, x *Transaction) { x.AddWork("A", "q", path{"q", queuelink.ErrLinkLost}) }, false, 2, 0},
		"second broker": {func(_ *world, x *Transaction) { x.AddWork("B", "q", nil) }, false, 2, 0},
		"aborted message": {func(_ *world, x *Transaction) {
			x.AddWork("A", "q", nil)
			x.Withdraw("A")
		}, false, 1, 1},
		"temporary node": {func(_ *world, x *Transaction) {
			x.AddWork("B", temporary, path{queue: temporary})
			x.Reach("B")
		}, false, 2, 1},
	} {
		orders, commits := 0, 0
		var explore func(choices []int)
		explore = func(choices []int) {
			w, client := &world{losses: c.losses, committed: map[queuelink.Host]uint64{}}, NewClient(new(sync.Mutex))
			x := client.Declare(w)
			x.AddWork("A", "q", nil)
			x.Reach("A")
			if c.more != nil {
				c.more(w, x)
			}
			w.add(func() {
				x.Seal(c.rollback)
				x.Discharge("")
			})
			for _, i := range choices {
				step := *w.steps[i]
				w.steps = slices.Delete(w.steps, i, i+1)
				step()
			}
			for i := range w.steps {
				explore(append(slices.Clone(choices), i))
			}
			if len(w.steps) > 0 {
				return
			}
			orders++
			if len(w.results) != 1 || w.links+client.Len() != 0 {
				t.Fatalf("%s: the order %v leaves the answers %v, %d links and %d transactions", name, choices, w.results, w.links, client.Len())
			}
			err, work := w.results[0], w.committed["A"]
			truthful := (work > 0) == (err == nil && !c.rollback) || (err != nil && err.Condition == queuelink.InDoubt)
			if !truthful || (len(w.committed) > 0 && (work == 0 || work != c.work)) {
				t.Fatalf("%s: the order %v has the answer %v, and the brokers have committed %v", name, choices, err, w.committed)
			}
			commits += len(w.committed)
		}
		explore(nil)
		if c.work > 0 && commits == 0 {
			t.Errorf("%s: none of %d orders commits", name, orders)
		}
		t.Log(name, orders)
	}
}
