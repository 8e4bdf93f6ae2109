package management

import (
	"strings"
	"testing"
)

func TestQueueKeepsItsTargetUntilTheNewOneCanBeCreated(t *testing.T) {
	for name, target := range map[string]string{
		"topic": "topic {\n name: new\n}\nsubscription {\n name: new::audit\n}\nqueue {\n name: prices\n lastValueKey: k\n}\n",
		"queue": "queue {\n name: new\n ackTimeout: 5\n}\n",
	} {
		t.Run(name, func(t *testing.T) {
			f, mixed, base := newMixedFixture(t, "queue {\n name: orders\n deadLetterAddress: old\n}\nqueue {\n name: old\n}\n")
			expect := func(target string, hasOld bool) {
				t.Helper()
				stored := storedQueues(f.server.Broker("b"))
				if got := stored["orders"].Definition.DeadLetterAddress; got != target || stored[target] == nil || (stored["old"] != nil) != hasOld {
					t.Fatalf("dead letters go to %q (exists: %v), want %q; old exists: %v", got, stored[got] != nil, target, stored["old"] != nil)
				}
			}
			edited := base + "queue {\n name: orders\n deadLetterAddress: new\n}\n" + target
			r, err := f.Reload(parseFile(t, edited))
			if err != nil || !strings.Contains(strings.Join(r.Failed, "\n"), "the queue 'orders' still sends messages to it") {
				t.Fatalf("got %+v, %v", r, err)
			}
			expect("old", true)

			mixed.upgraded.Store(true)
			f.RetrySections("b")
			expect("new", true)
			if r, err := f.Reload(parseFile(t, edited)); err != nil || len(r.Failed) > 0 {
				t.Fatalf("got %+v, %v", r, err)
			}
			expect("new", false)
		})
	}
}
