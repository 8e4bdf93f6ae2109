package broker

import "time"

// tickInterval is the period of the broker's timer checks.
const tickInterval = 250 * time.Millisecond

// runTicker does the periodic work until the broker closes: heartbeats, timeouts, expiry and disk space checks.
func (b *Broker) runTicker() {
	t := time.NewTicker(tickInterval)
	defer t.Stop()
	for {
		select {
		case <-b.stop:
			return
		case <-t.C:
		}
		k, y := b.lockYielding()
		k.ticks++
		k.progress.note(k)
		for c := range k.conns {
			c.keepAlive(k)
		}
		k.updateMemoryLimit()
		k.classifyQueues()
		k.checkDiskSpace(y)
		k.checkTimedNodes(y)
		k.clients.expire(k)
		k.resume.expireBindings(k)
		k.resume.expireSenders(k)
		if (!k.diskFull || len(k.ledger.waiters) > 0) && !k.closed {
			k.ledger.write(k)
		}
		for _, n := range k.replication.logs {
			if len(n.receivers) > 0 { // otherwise the bridge may have been deleted since it asked
				n.log.serveHandovers(k)
			}
		}
		for _, b := range k.replication.bridges {
			b.poll(k)
		}
		k.unlock()
	}
}

// checkTimedNodes schedules the nodes that have an expired message or need polling, and checks their consumers. It drops the
// nodes that no longer need ticks from the list.
func (k *core) checkTimedNodes(y yielder) {
	for i := 0; i < len(k.timedNodes); {
		n := k.timedNodes[i]
		if n.timesAcks() {
			n.checkAcks(k)
		}
		if next := n.q.NextExpiry(); (next != 0 && next <= k.now) || n.needsPolling() {
			n.schedule(k)
		}
		n.timed = n.needsTicks()
		if n.timed {
			i++
		} else {
			last := len(k.timedNodes) - 1
			k.timedNodes[i], k.timedNodes[last] = k.timedNodes[last], nil
			k.timedNodes = k.timedNodes[:last]
		}
		k.work++
		y.yieldIfDue()
	}
}
