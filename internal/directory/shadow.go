package directory

import (
	"slices"

	"qdrouter/internal/queuelink"
)

// A broker does not normally list the topics that its templates create. It lists one while the
// topic is shadowed: another broker has declared the same name, or has a longer matching template.
// The broker needs time to notice that, and this file keeps publishers waiting meanwhile
// (QUEUE 2.12). Once it has listed the shadowed topics, the broker adds a receipt for the shadowing
// key to its list.

// receiptMark starts the name of a receipt. No queue's name can start with a zero byte (QUEUE 2.1).
const receiptMark = "\x00"

func (k Key) receipt() Key {
	if k.Template {
		return Key{Name: receiptMark + "t" + k.Name}
	}
	return Key{Name: receiptMark + "n" + k.Name}
}

// subject returns the key that the receipt k acknowledges.
func (k Key) subject() Key { return Key{k.Name[2:], k.Name[1] == 't'} }

func (k Key) isReceipt() bool { return len(k.Name) > 1 && k.Name[:1] == receiptMark }

// lacksReceipt reports whether a list has a topic template that may cover names of a key, and has
// neither the key nor a receipt for it.
func (l *list) lacksReceipt(key Key) bool {
	mayOverlap := key.Template && l.topics > 0 && (l.patterns > 0 || !queuelink.IsLiteralPrefix(key.Name))
	if !mayOverlap && !l.templateOf(key.Name).Topic {
		return false
	}
	_, listed := l.entries[key]
	_, seen := l.entries[key.receipt()]
	return !listed && !seen
}

// castsShadow reports whether a broker has declared a topic or topic template with the key.
func (d *Directory) castsShadow(key Key) bool {
	return slices.ContainsFunc(d.holders[key], func(l *list) bool {
		e := l.entries[key]
		return e.Topic && !e.OfTemplate && e.Role != deleted
	})
}

// findHidden returns a broker whose template may have created the topic name with subscriptions,
// and whose list has no receipt yet for the shadowing key. It returns nil if there is none.
func (d *Directory) findHidden(name string, key Key) (hidden *Holder) {
	isOthers := func(l *list) bool { return !l.owned }
	if !d.castsShadow(key) || (d.restricted && !slices.ContainsFunc(d.holders[key], isOthers)) { // policy may keep the key from the network
		return nil
	}
	d.templates.Any(name, func(match Key) bool {
		holders := d.resolveKey(match).Holders
		i := slices.IndexFunc(holders, func(h Holder) bool {
			mayHaveIt := (h.Use != Unused && h.serves()) || (h.Role == Standby && d.isSwitchingOver(match))
			return mayHaveIt && h.list.lacksReceipt(key) && d.expectsReceipts(&h)
		})
		if i >= 0 {
			hidden = &holders[i]
		}
		return i >= 0
	})
	return hidden
}

// expectsReceipts reports whether publishers should wait for a holder's receipts. They do not if
// its list is derived from records, which carry no receipts, if its list fails to arrive, or if the
// broker is offline and dispensable.
func (d *Directory) expectsReceipts(h *Holder) bool {
	if len(h.Online) == 0 {
		return h.list.Author == ByBroker && !h.list.Dispensable
	}
	return h.list.Author == ByBroker && !d.hosts[h.Online[0]].stale
}

// NeedsReceipt reports whether a list must get a receipt for a key.
func (d *Directory) NeedsReceipt(id ID, key Key) bool {
	l := d.lists[id]
	return l != nil && l.templates.Len() > 0 && d.castsShadow(key) && l.lacksReceipt(key)
}

// Shadowing returns the keys for which a list needs a receipt.
func (d *Directory) Shadowing(id ID) (keys []Key) {
	if l := d.lists[id]; l == nil || l.templates.Len() == 0 {
		return nil
	}
	for key := range d.holders {
		if d.NeedsReceipt(id, key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// AddReceipts records that the broker of an owned list has listed the topics that the keys shadow.
func (d *Directory) AddReceipts(id ID, keys []Key) {
	l, changed := d.lists[id], false
	for _, key := range keys {
		changed = (d.NeedsReceipt(id, key) && d.set(l, key.receipt(), &Entry{Role: deleted})) || changed
	}
	if changed {
		d.raise(l)
	}
}

// dropReceipts removes this router's receipts for the keys that no longer cast a shadow. Its
// brokers then stop listing those topics.
func (d *Directory) dropReceipts() {
	for key := range d.doubtfulReceipts {
		delete(d.doubtfulReceipts, key)
		for _, l := range slices.Clone(d.holders[key.receipt()]) {
			if l.owned && !d.castsShadow(key) && d.set(l, key.receipt(), nil) {
				d.raise(l)
			}
		}
	}
}
