package router

import (
	"testing"

	"qdrouter/amqp"
)

func TestSenderIsAwaitedOnlyIfItCanSendAndOthersWait(t *testing.T) {
	g := newRig(t, nil)
	consumer, slow, other := g.peer(nil).receiver("q", 10), g.peer(nil).sender("q"), g.peer(nil).sender("q")
	for _, step := range []struct {
		name string
		do   func()
		want *Conn
	}{
		{"half a message", func() {
			x, m := slow.start(&amqp.OutDelivery{}), bigMessage(4<<20)
			for fed := 0; fed < len(m)/2; g.run() {
				fed += x.sendSome(m[fed:fed+60000], false)
			}
		}, nil},
		{"another behind it", func() { other.send("m") }, slow.in().conn},
		{"a closed window", func() {
			defer slow.in().conn.lock().unlock()
			slow.in().sess.streams.keepsTooMuch = true // the router reopens a window that is closed without a reason
			slow.in().sess.closeWindow()
		}, nil},
	} {
		step.do()
		g.run()
		if got, _ := consumer.out().awaitedSender(); got != step.want {
			t.Errorf("after %s, the awaited connection is %p, want %p", step.name, got, step.want)
		}
	}
}
