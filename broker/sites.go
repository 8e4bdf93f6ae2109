package broker

import (
	"errors"
	"fmt"

	"qdrouter/broker/queue"
)

// BridgeInfo is what an operator may know of a bridge.
type BridgeInfo struct {
	Definition queue.Definition
	BridgeStats
	Copies int // queues that it keeps equal to those of the source, and that were not promoted
}

// Bridges returns the bridges by name.
func (b *Broker) Bridges() (list []BridgeInfo) {
	k := b.lock()
	defer k.unlock()
	copies := map[string]int{}
	for _, q := range k.state.All() {
		if q.Definition.Role == queue.Copy {
			copies[q.Definition.Feed.Bridge]++
		}
	}
	for _, q := range k.state.All() {
		if n := k.nodes[q.Definition.Name]; n.bridge != nil {
			i := BridgeInfo{Definition: *q.Definition, BridgeStats: n.bridge.stats, Copies: copies[q.Definition.Name]}
			i.Unknown = n.bridge.follower.Unknown
			list = append(list, i)
		}
	}
	return list
}

// ResumeBridge has a bridge that has stopped go on: its copies are made anew from what the source has.
func (b *Broker) ResumeBridge(name string) error {
	return b.about(name, func(k *core, n *node) error {
		if n.bridge == nil {
			return fmt.Errorf("%q is no bridge", name)
		}
		if n.bridge.stats.State == BridgeGap {
			n.bridge.resume, n.bridge.next = true, 0
			n.bridge.report(k, BridgeConnecting, "")
			n.bridge.tend(k)
		}
		return nil
	})
}

// Promote has copies take the place of the queues that they are copies of: that one, or with the name of a bridge all of it.
// While the bridge is up, the source gives them up first, and the last of what it had comes before clients do: then begun is
// how many there are to come. Otherwise, and with force, clients may use them when Promote returns.
func (b *Broker) Promote(name string, force bool) (begun int, err error) {
	err = b.about(name, func(k *core, n *node) error {
		copies := []*node{n}
		if n.bridge != nil {
			copies = nil
			for _, q := range k.state.All() {
				if d := q.Definition; d.Role == queue.Copy && d.Feed.Bridge == name {
					copies = append(copies, k.nodes[d.Name])
				}
			}
		} else if n.role == queue.Former && !force {
			return fmt.Errorf("the queue %q has moved to another site: if that is gone for good, force has it live here as it was then", name)
		} else if !n.role.Elsewhere() {
			return fmt.Errorf("the queue %q is no copy: there is nothing to promote", name)
		}
		for _, b := range k.bridges {
			defer b.ask(k) // for all at once
		}
		var left error
		for _, c := range copies {
			feed := k.nodes[c.q.Definition.Feed.Bridge]
			if !force && c.q.Definition.Until == 0 && feed != nil && feed.bridge != nil && feed.bridge.stats.State == BridgeRunning {
				begun++
				k.operate(c, true, func(ops []queue.Op) []queue.Op { return c.q.Claim(ops, true) })
				feed.bridge.want.take(c.q.Definition.Name, c.q.Next())
				continue
			}
			if d := c.q.Definition; d.Until != 0 && !force {
				left = errors.Join(left, fmt.Errorf("the copy of %q is not whole yet: with force it is promoted as it is", d.Name))
				continue
			}
			c.promote(k)
		}
		return left
	})
	return begun, err
}

// promote lets clients use a copy. The source hears of it when there is a way to it.
func (n *node) promote(k *core) {
	k.operate(n, true, func(ops []queue.Op) []queue.Op { return n.q.SetRole(n.q.Claim(ops, false), queue.Live) })
	if feed := k.nodes[n.q.Definition.Feed.Bridge]; feed != nil && feed.bridge != nil {
		feed.bridge.want.take(n.q.Definition.Name, n.q.Next())
	}
}
