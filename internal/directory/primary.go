package directory

import (
	"cmp"
	"slices"

	"qdrouter/internal/queuelink"
)

// This file keeps a topic's publishers at a broker that has all its subscriptions (QUEUE 7.1). A broker that may have a subscription
// which the others lack claims the publishes. While several claim them, publishers wait, and all but the first copy their durable
// subscriptions to the first and give up their claims.

// A Use says what a broker has done with a topic, or with the topics of a template.
type Use uint8

// The uses. A broker states the first two, and its router decides on the third.
const (
	Unused     Use = iota
	Subscribed     // it has had a subscription
	Primary        // it claims the publishes
)

func (e *Entry) claims() bool { return e.Use == Primary && e.serves() }

// inheritUse returns an entry with the use that a list already has for the same topic. A topic that has subscriptions when it starts to
// serve claims the publishes, because nothing says who else has them.
func (l *list) inheritUse(key Key, e Entry) Entry {
	old := l.entries[key]
	same := e.Topic && old.Topic && old.Since == e.Since
	if same {
		e.Use = max(e.Use, old.Use)
	}
	if e.Use == Subscribed && e.serves() && !(same && old.serves()) {
		e.Use = Primary
	}
	return e
}

// awaitSwitchover makes a replicated primary count as live and offline while none of its copies serves the topic, and another broker
// does.
func (d *Directory) awaitSwitchover(holders []Holder, key Key) {
	for i := range holders {
		primary := &holders[i]
		if primary.Use != Primary || primary.Role != Standby || primary.Replaced {
			continue
		}
		copies := d.copiesOf(primary.list, key)[1:]
		isCopy := func(h Holder) bool { return slices.Contains(copies, h.list) }
		if slices.ContainsFunc(holders, isCopy) && slices.ContainsFunc(holders, func(h Holder) bool { return h.serves() }) &&
			!slices.ContainsFunc(holders, func(h Holder) bool { return h.serves() && (isCopy(h) || h.claims()) }) {
			primary.Role, primary.Online = Live, nil
		}
	}
}

// rankClaims orders the holders that claim a topic, which come first, in a way on which their routers agree. Records state neither age
// nor durability, so those count only if every broker has stated its list. A name gives way to a template, whose claim is for all its topics.
func (d *Directory) rankClaims(holders []Holder) {
	n := 0
	for n < len(holders) && holders[n].claims() {
		n++
	}
	if n < 2 {
		return
	}
	restricted := d.isRestricted()
	isRestricted := func(h Holder) bool { return h.list.Author == BySponsor || (h.list.owned && restricted) }
	stated := !slices.ContainsFunc(holders[:n], func(h Holder) bool { return h.list.Author != ByBroker || isRestricted(h) })
	slices.SortStableFunc(holders[:n], func(a, b Holder) int {
		if order := compareBool(!a.byPrefix, !b.byPrefix); order != 0 || stated {
			return order
		}
		return cmp.Or(compareBool(isRestricted(a), isRestricted(b)), cmp.Compare(a.Host, b.Host))
	})
}

// Rivals returns the brokers that must copy their subscriptions to the topic's first broker before it gets publishes.
func (n *Name) Rivals() (rivals []*Holder) {
	for i := 1; i < len(n.Holders) && n.Holders[i].claims(); i++ {
		if n.Holders[i].Topic {
			rivals = append(rivals, &n.Holders[i])
		}
	}
	return rivals
}

// A primaryRef identifies a topic's primary. A cluster keeps its list when it changes its host, and an observed broker its host.
type primaryRef struct {
	list ID
	host queuelink.Host
}

// reviewClaims calls reviewClaim for this router's topics that may resolve differently.
func (d *Directory) reviewClaims() {
	changed := map[*list]struct{}{}
	review := func(l *list, key Key) {
		if e := l.entries[key]; l.owned && e.Use != Unused && d.reviewClaim(l, key) {
			e.Use, changed[l] = Primary, struct{}{}
			d.set(l, key, &e)
			d.reviewClaim(l, key)
		}
	}
	for name := range d.changes.Names {
		key := Key{Name: name}
		for _, l := range slices.Clone(d.holders[key]) {
			review(l, key)
		}
	}
	for _, l := range d.lists {
		if d.changes.All && l.owned && l.topics > 0 {
			for key := range l.entries {
				review(l, key)
			}
		}
	}
	for l := range changed {
		d.raise(l)
	}
}

// reviewClaim notes the primary of a subscribed topic in an owned list, and reports whether the list must claim the publishes. It must if
// they come to it, or no longer go to the broker that is known to have its subscriptions.
func (d *Directory) reviewClaim(l *list, key Key) bool {
	e := l.entries[key]
	known, wasKnown := l.primaries[key]
	l.dropPrimary(key)
	if _, contested := d.contested[key]; !contested {
		return e.serves() && !e.claims()
	}
	n := d.resolveWithTemplate(key).AsKind(true)
	if !slices.ContainsFunc(n.Holders, func(h Holder) bool { return h.list == l && h.serves() }) {
		return false
	}
	switch first := &n.Holders[0]; {
	case first.list == l:
		return !e.claims()
	case e.claims():
		l.winners[key] = primaryRef{first.list.ID, first.Host}
	case wasKnown && !(first.claims() && (known.list == first.list.ID || known.host == first.Host)):
		return true
	case first.claims():
		l.primaries[key] = primaryRef{first.list.ID, first.Host}
	}
	return false
}

func (l *list) dropPrimary(key Key) {
	delete(l.primaries, key)
	delete(l.winners, key)
}

// A Merge is a claim of one of this router's brokers that gives way to another broker's, which is online.
type Merge struct {
	List ID
	Key
	Winner ID
	To     queuelink.Host
}

// Merges returns the claims of an owned list that can end now. Its broker must copy their durable subscriptions, and then call
// [Directory.Yield].
func (d *Directory) Merges(id ID) (all []Merge) {
	for key, winner := range d.lists[id].winners {
		if to := d.serving[winner.list]; len(to) > 0 {
			all = append(all, Merge{id, key, winner.list, to[max(0, slices.Index(to, winner.host))]})
		}
	}
	return all
}

// Yield ends the claim of a merge, unless that no longer gives way to the same broker.
func (d *Directory) Yield(m Merge) {
	l := d.lists[m.List]
	if l == nil || !l.owned {
		return
	}
	e := l.entries[m.Key]
	if !e.claims() {
		return
	}
	if d.reviewClaim(l, m.Key); l.winners[m.Key].list == m.Winner {
		e.Use = Subscribed
		d.set(l, m.Key, &e)
		d.raise(l)
		d.reviewClaim(l, m.Key)
	}
}

// ConfirmMerge is [Directory.Confirm] for the list of a merge's winner, so that subscribers attach to that broker before publishers do.
// Where routers cannot compare that list, the wave is for the other one.
func (d *Directory) ConfirmMerge(id string, m Merge) {
	if l := d.lists[m.Winner]; l != nil && l.Author != ByObserver && !d.isRestricted() {
		d.Confirm(id, m.Winner)
	} else {
		d.Confirm(id, m.List)
	}
}

// Claims reports whether a list claims the publishes of a topic, or of a template's topics.
func (d *Directory) Claims(id ID, key Key) bool {
	l := d.lists[id]
	if l == nil {
		return false
	}
	e := l.entries[key]
	return e.claims()
}
