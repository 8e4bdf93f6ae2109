package router

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// QUEUE 2.3: links that attached below an interior router without a directory return to their queue when the next one has a directory.
func TestEdgeBindsLinksAfterAnUplinkWithoutADirectory(t *testing.T) {
	s := newSite(t, 1)
	s.interiors[0].r.AdvertiseQueue("b1", "q", queuelink.Live)
	uplink := s.connect(0)
	wantBindings := func(want int) {
		t.Helper()
		s.edge.run()
		s.edge.r.callCore(func(r *core) {
			if got := len(r.queues.bindings["q"]); got != want {
				t.Errorf("%d links are bound to the queue, want %d", got, want)
			}
		})
	}
	s.edge.r.callCore(func(r *core) { r.edge.startDirectory(&amqp.Attach{}) })
	client := s.edge.peer(nil)
	client.receiver("q", 10)
	client.sender("q")
	wantBindings(0)
	uplink.cut()
	s.connect(0)
	wantBindings(2)
}
