package directory

import (
	"slices"

	"qdrouter/internal/files/storeid"
	"qdrouter/internal/queuelink"
)

// This file tells a store that has moved from one that was copied (QUEUE 2.14). Their files are the
// same, but only a copy can be online together with its original.

// noteCopies records the other online lists that have the same host or store as the online list l,
// and so are copies of it.
func (d *Directory) noteCopies(l *list) {
	l.copies = slices.DeleteFunc(l.copies, func(id ID) bool { return d.lists[id] == nil })
	reachable := func(name queuelink.Host) bool { return d.hosts[name].reachable } // d.serving lags while the hosts are updated
	for _, o := range d.lists {
		if o.Host != l.Host && storeid.Related(l.Store, o.Store) && slices.ContainsFunc(d.serving[o.ID], reachable) && !l.isCopyOf(o) {
			l.copies, d.changes.Lists = append(l.copies, o.ID), true
		}
	}
}

// isCopyOf reports whether noteCopies has found the stores of l and o to be copies. The relation is
// symmetric, because nothing shows which store is the original.
func (l *list) isCopyOf(o *list) bool {
	return slices.Contains(l.copies, o.ID) || slices.Contains(o.copies, l.ID)
}

// AreCopies reports whether the brokers of two lists have the same host or store id, and have been
// online together.
func (d *Directory) AreCopies(a, b ID) bool {
	l, o := d.lists[a], d.lists[b]
	return l != nil && o != nil && l.isCopyOf(o)
}

// isRelatedTo reports whether two lists are about one host or one store, as after a change of the
// disk or of the router's id.
func (l *list) isRelatedTo(o *list) bool {
	return l.Host == o.Host || (storeid.Related(l.Store, o.Store) && !l.isCopyOf(o))
}
