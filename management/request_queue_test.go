package management

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/access"
	"qdrouter/router"
)

func TestRequestersTakeTurns(t *testing.T) {
	var q requestQueue
	var served []string
	push := func(name string, connection uint64, from access.Requester, replyTo string) {
		q.push(queuedRequest{message: encodeRequest(replyTo, nil, nil, nil), connection: connection, origin: &router.Request{From: &from},
			settle: func(amqp.Raw) { served = append(served, name) }})
	}
	for i := range 4 { // a client's requests keep their order, whatever their reply addresses
		push(fmt.Sprint("local", i), 1, access.Requester{}, fmt.Sprint("r", i%2))
	}
	for i := range 3 {
		push(fmt.Sprint("poller", i), 2, access.Requester{Forwarded: true, User: "monitor"}, "p")
	}
	push("console", 2, access.Requester{Forwarded: true, User: "monitor"}, "c")
	push("admin", 2, access.Requester{Forwarded: true, User: "admin"}, "a")
	push("late", 3, access.Requester{}, "l")
	for r, ok := q.pop(); ok; r, ok = q.pop() {
		r.settle(nil)
	}
	if got, want := strings.Join(served, " "), "local0 poller0 late local1 admin local2 console local3 poller1 poller2"; got != want {
		t.Errorf("served %s\n  want %s", got, want)
	}
	if q.root.count != 0 || q.root.bytes != 0 || len(q.root.byKey) != 0 {
		t.Errorf("the empty queue keeps %+v", q.root)
	}
}

func TestFullQueueEvictsTheHeaviestRequester(t *testing.T) {
	for _, size := range []int{1, maxQueuedBytes / 8} {
		var q requestQueue
		flood := queuedRequest{message: make([]byte, size), connection: 1}
		for range min(maxQueued, maxQueuedBytes/size) {
			if evicted := q.push(flood); evicted != nil {
				t.Fatalf("size %d: a request was evicted below the limit", size)
			}
		}
		var evicted []uint64
		for _, r := range slices.Concat(q.push(queuedRequest{message: []byte{0}, connection: 2}), q.push(flood)) {
			evicted = append(evicted, r.connection)
		}
		if !slices.Equal(evicted, []uint64{1, 1}) {
			t.Errorf("size %d: evicted requests of the connections %v, want two of the first", size, evicted)
		}
	}
}

// A request is answered after one request of a client that has sent many, not after all of them.
func TestPollingClientDoesNotDelayOthers(t *testing.T) {
	b := newFixture(t, standaloneConf)
	b.mu.Lock()
	for range 200 {
		b.enqueue(queuedRequest{message: encodeRequest("poller", nil, props("operation=READ"), nil), connection: 7, settle: func(amqp.Raw) {}})
	}
	b.enqueue(queuedRequest{message: encodeRequest("operator", nil, props("operation=READ"), nil), connection: 8, settle: func(amqp.Raw) {}})
	b.mu.Unlock()
	if first := []string{b.reply(t, 0).to, b.reply(t, 1).to, b.reply(t, 2).to}; !slices.Contains(first, "operator") {
		t.Errorf("the first replies went to %q", first)
	}
}
