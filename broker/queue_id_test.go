package broker_test

import (
	"errors"
	"math"
	"testing"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

func TestQueuesAfterTheLastIDKeepTheirMessages(t *testing.T) {
	dir, names := t.TempDir(), []string{"a", "b"}
	s, err := store.Open(dir, store.Options{})
	mustSucceed(t, err)
	mustSucceed(t, s.Load(func([]queue.Op) error { return nil }))
	stored := make(chan error, 1)
	last := queue.Op{Kind: queue.Declare, Queue: math.MaxUint32, Seq: 1, Definition: &queue.Definition{Name: "last", Durable: true}}
	s.Apply([]queue.Op{last}, func(err error) { stored <- err })
	mustSucceed(t, errors.Join(<-stored, s.Close()))

	for _, name := range names {
		b, addr := start(t, broker.Options{Dir: dir})
		mustSucceed(t, b.Declare(queue.Definition{Name: name, Durable: true}))
		p := open(t, addr)
		p.sender(0, name)
		p.put(0, 0, nil, durableMessage(name))
		p.nc.Close()
		mustSucceed(t, b.Close())
	}
	_, addr := start(t, broker.Options{Dir: dir})
	expectOwnNames(t, addr, names)
}
