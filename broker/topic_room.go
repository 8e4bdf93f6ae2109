package broker

import (
	"container/heap"
	"math"

	"qdrouter/broker/queue"
)

// hasCountLimit reports whether publishers must wait while one of the subscriptions is at maxCount.
func (a *audience) hasCountLimit() bool {
	if a.owner.node == nil {
		return false
	}
	d := a.owner.node.q.Definition
	return d.MaxCount > 0 && !d.Ring && !d.Topic.Drop
}

// room returns how many more messages the fullest subscription takes.
func (a *audience) room() int64 {
	switch {
	case !a.hasCountLimit():
		return math.MaxInt64
	case len(a.subscriptions) == 0:
		return a.owner.node.q.Room()
	}
	return min(a.owner.node.q.Room(), a.subscriptions[0].subscription.room)
}

// room returns how many more messages the node takes. For a topic, that is the space in its fullest subscription; see audiencesToCheck.
func (n *node) room(k *core) int64 {
	if n.topic == nil {
		return n.q.Room()
	}
	room := int64(math.MaxInt64)
	for _, a := range n.topic.audiencesToCheck(k, n) {
		room = min(room, a.room())
	}
	return room
}

// updateRoom moves the subscription to its place in its audience's heap. Code that adds messages calls it at once, because the next
// publish may come before s is serviced. s may be nil.
func (s *subscription) updateRoom() {
	room := int64(math.MaxInt64)
	if s == nil || s.index < 0 {
		return
	}
	if s.n.role == queue.Live && !s.isAbandoned() {
		room = s.n.q.Room()
	}
	if room != s.room {
		s.room = room
		heap.Fix(&s.audience.subscriptions, s.index)
	}
}

// A roomHeap is a [heap.Interface] of subscriptions, with the fullest first. Their order changes whenever one is serviced.
type roomHeap []*node

func (h *roomHeap) Len() int { return len(*h) }

func (h *roomHeap) Less(i, j int) bool { return (*h)[i].subscription.room < (*h)[j].subscription.room }

func (h *roomHeap) Swap(i, j int) {
	a := *h
	a[i], a[j] = a[j], a[i]
	a[i].subscription.index, a[j].subscription.index = i, j
}

func (h *roomHeap) Push(x any) {
	n, _ := x.(*node)
	n.subscription.index, *h = len(*h), append(*h, n)
}

func (h *roomHeap) Pop() any {
	last := len(*h) - 1
	(*h)[last].subscription.index = -1
	(*h)[last], *h = nil, (*h)[:last]
	return nil
}
