package broker

// AtRest reports whether no queue has more to do than there was time for.
func (b *Broker) AtRest() bool {
	k := b.lock()
	defer k.unlock()
	return len(k.unfinished) == 0
}

// HurryLeaving has the time be over that the clients of a queue have when it leaves.
func (b *Broker) HurryLeaving(name string) {
	k := b.lock()
	defer k.unlock()
	n := k.nodes[name]
	n.leaves = min(n.leaves, 1)
}

// HurryGap has a bridge wait no longer for events that are missing.
func (b *Broker) HurryGap(name string) {
	k := b.lock()
	defer k.unlock()
	if g := k.nodes[name].bridge; len(g.ahead) > 0 {
		g.missed, g.moved = gapTries, -gapPatience
	}
}
