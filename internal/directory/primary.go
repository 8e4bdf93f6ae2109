package directory

import "slices"

// This file keeps a topic's publishers at the broker that has its subscriptions (QUEUE 7.1).

// A Use says what a broker has done with a topic, or with the topics of a template. It never falls while the topic exists.
type Use uint8

// The uses.
const (
	Unused     Use = iota
	Subscribed     // it has had a subscription
	Primary        // it has had one while publishers used this broker, so any broker that appears later may lack that subscription
)

// inheritUse returns an entry with the use that a list already has for the same topic, or for the template that has created it.
func (l *list) inheritUse(key Key, e Entry) Entry {
	if !e.Topic {
		return e
	}
	if old := l.entries[key]; old.Since == e.Since {
		e.Use = max(e.Use, old.Use)
	}
	if template := l.templateOf(key.Name); e.OfTemplate && template.Since == e.Since {
		e.Use = max(e.Use, template.Use)
	}
	return e
}

// followPrimary lets the copies of a replicated primary keep its place among the holders of a topic. While none of them serves it, as
// during a switchover, and another broker does, the primary counts as live and offline.
func (d *Directory) followPrimary(holders []Holder, key Key) {
	for i := range holders {
		primary := &holders[i]
		if primary.Use != Primary || primary.Role != Standby {
			continue
		}
		copies, succeeded, hasReplica := d.copiesOf(primary.list, key)[1:], false, false
		for j, h := range holders {
			if !slices.Contains(copies, h.list) {
				continue
			}
			if hasReplica = true; h.serves() {
				holders[j].Use, succeeded = Primary, true
			}
		}
		if hasReplica && !succeeded && !primary.Replaced && slices.ContainsFunc(holders, func(h Holder) bool { return h.serves() && h.Use != Primary }) {
			primary.Role, primary.Online = Live, nil
		}
	}
}

// markPrimaries raises the use of this router's subscribed topics whose publishers now use them.
func (d *Directory) markPrimaries() {
	changed := map[*list]struct{}{}
	check := func(l *list, key Key, e Entry) {
		if !l.owned || e.Use != Subscribed {
			return
		}
		if used := d.resolveWithTemplate(key).Used(true); len(used) > 0 && used[0].list == l {
			e.Use, changed[l] = Primary, struct{}{}
			d.set(l, key, &e)
		}
	}
	for name := range d.changes.Names {
		key := Key{Name: name}
		for _, l := range slices.Clone(d.holders[key]) {
			check(l, key, l.entries[key])
		}
	}
	if d.changes.All {
		for _, l := range d.lists {
			if l.owned && l.topics > 0 {
				for key, e := range l.entries {
					check(l, key, e)
				}
			}
		}
	}
	for l := range changed {
		d.raise(l)
	}
}
