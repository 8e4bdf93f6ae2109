package broker

import "time"

// tickInterval is the period of the broker's timer checks.
const tickEvery = 250 * time.Millisecond

// runTicker does the periodic work until the broker closes: heartbeats, timeouts, expiry and disk space checks.
func (b *Broker) tick() {
	t := time.NewTicker(tickEvery)
	defer t.Stop()
	for {
		select {
		case <-b.stop:
			return
		case <-t.C:
		}
		k := b.lock()
		k.ticks++
		k.noteProgress()
		for c := range k.conns {
			k.keepAlive(c)
		}
		k.updateMemoryLimit()
		k.classifyQueues()
		k.heedDisk()
		k.age()
		k.expireTransactions()
		for _, b := range k.bridges {
			b.tend(k)
		}
		k.unlock()
	}
}

// checkTimedNodes schedules the nodes that have an expired message, a handover in progress or credit to rebalance. It drops the
// nodes that no longer need ticks from the list.
func (k *core) age() {
	for i := 0; i < len(k.aging); {
		n := k.aging[i]
		if next := n.q.NextExpiry(); (next != 0 && next <= k.now) || n.leaves != 0 || n.budget.Waits() {
			n.touch(k)
		}
		n.aging = n.ages()
		if n.aging {
			i++
		} else {
			last := len(k.aging) - 1
			k.aging[i], k.aging[last] = k.aging[last], nil
			k.aging = k.aging[:last]
		}
		k.work++
		k.pause()
	}
}
