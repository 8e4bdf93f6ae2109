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

// receiptMark starts the name of a receipt, a list entry by which a broker acknowledges another
// broker's topic or template. No queue's name can start with a zero byte (QUEUE 2.1).
const receiptMark = "\x00"

func (k Key) receipt() Key {
	if k.Template {
		return Key{Name: receiptMark + "t" + k.Name}
	}
	return Key{Name: receiptMark + "n" + k.Name}
}

// subject returns the key of the topic or template that the receipt entry k acknowledges.
func (k Key) subject() Key { return Key{k.Name[2:], k.Name[1] == 't'} }

func (k Key) isReceipt() bool { return len(k.Name) > 1 && k.Name[:1] == receiptMark }

// lacksReceipt reports whether a list has a topic template that may cover names of a key, and has
// neither the key nor an entry that acknowledges it (a receipt).
func (l *list) lacksReceipt(key Key) bool {
	mayOverlap := key.Template && l.topics > 0 && (l.patterns > 0 || !queuelink.IsLiteralPrefix(key.Name))
	if !mayOverlap && !l.templateOf(key.Name).Topic {
		return false
	}
	_, listed := l.entries[key]
	_, seen := l.entries[key.receipt()]
	return !listed && !seen
}

// castsShadow reports whether a broker has explicitly declared a topic or topic template with the
// key. Such a key may hide topics that other brokers' templates have created.
func (d *Directory) castsShadow(key Key) bool {
	return slices.ContainsFunc(d.holders[key], func(l *list) bool {
		e := l.entries[key]
		return e.Topic && !e.OfTemplate && e.Role != deleted
	})
}

// findHidden returns a broker whose template may have created the topic name with subscriptions,
// and whose list does not yet acknowledge the other broker's key that hides the topic. It returns
// nil if there is none.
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

// expectsReceipts reports whether publishers should wait for a broker's receipts, the entries that
// confirm that it has listed its hidden topics. They do not if its list is derived from records,
// which carry no receipts, if its list fails to arrive, or if the broker is offline and
// dispensable.
func (d *Directory) expectsReceipts(h *Holder) bool {
	if len(h.Online) == 0 {
		return h.list.Author == byBroker && !h.list.Dispensable
	}
	return h.list.Author == byBroker && !d.hosts[h.Online[0]].stale
}

// NeedsReceipt reports whether a list's broker has yet to acknowledge a key, another broker's topic
// or template that may hide its own templates' topics.
func (d *Directory) NeedsReceipt(id ID, key Key) bool {
	l := d.lists[id]
	return l != nil && l.templates.Len() > 0 && d.castsShadow(key) && l.lacksReceipt(key)
}

// Shadowing returns the other brokers' topics and templates that may hide topics of a list's
// templates, and that the list does not acknowledge yet.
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

// AddReceipts records that a local broker has listed those of its templates' topics that the keys,
// other brokers' topics and templates, hide.
func (d *Directory) AddReceipts(id ID, keys []Key) {
	l, changed := d.lists[id], false
	for _, key := range keys {
		changed = (d.NeedsReceipt(id, key) && d.set(l, key.receipt(), &Entry{Role: deleted})) || changed
	}
	if changed {
		d.raise(l)
	}
}

// dropReceipts removes this router's acknowledgements of topics and templates that no broker
// declares any more. Its brokers then stop listing the topics that these had hidden.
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
