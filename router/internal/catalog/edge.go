package catalog

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// An edge router gets the records from its interior router (feed.go), and reports those of its own
// brokers (QUEUE 2.3).

// UpdateSize is the approximate limit, in bytes, on the records in one message between an edge
// router and its interior router.
const UpdateSize = 48 << 10

// Pending is the set of records whose state has not yet been sent to a peer. A record that changes
// twice is sent once, so the set is bounded by the directory.
type Pending map[queuelink.Record]struct{}

// sendingOrder returns the rank, from 0 (first) to 2, in which the addition or removal of a record
// is sent. The order ensures that a peer never mistakes a topic for a queue, nor uses a broker
// before it has that broker's other records.
func sendingOrder(rec queuelink.Record, added bool) int {
	qualifies := rec.Kind.Qualifies()
	switch {
	case added && (qualifies || rec.Kind == queuelink.Temporaries), !added && rec.Kind.OfHost():
		return 0
	case qualifies, rec.Kind.OfHost():
		return 2
	}
	return 1
}

// takeUpdate removes up to one message's worth of records, and returns them with the message body
// that reports their state: a list of those for which has is true (added), and a list of the others
// (removed).
func (due Pending) takeUpdate(has func(queuelink.Record) bool, encode func(queuelink.Record) string) (taken []queuelink.Record, body amqp.List) {
	added, removed, size := amqp.List{}, amqp.List{}, 0
	for rank := range 3 {
		for rec := range due {
			if size > UpdateSize {
				break
			}
			if sendingOrder(rec, true) != rank && sendingOrder(rec, false) != rank {
				continue
			}
			exists := has(rec)
			if sendingOrder(rec, exists) != rank {
				continue
			}
			delete(due, rec)
			taken = append(taken, rec)
			text := encode(rec)
			if exists {
				added = append(added, text)
			} else {
				removed = append(removed, text)
			}
			size += len(text)
		}
	}
	return taken, amqp.List{added, removed}
}

// eachRecord calls f for the records in the body of a message, as takeUpdate builds it. It ignores
// any other body, and the records of this router's own brokers.
func (c *Catalog) eachRecord(body any, f func(rec queuelink.Record, added bool)) {
	lists, _ := body.(amqp.List)
	for i, list := range lists[:min(len(lists), 2)] {
		texts, _ := list.(amqp.List)
		for _, v := range texts {
			text, _ := v.(string)
			rec, ok := queuelink.ParseRecord(text)
			if owner, _ := rec.Host.Names(); ok && owner != c.home.ID && rec.Kind != queuelink.Capable {
				f(rec, i == 0)
			}
		}
	}
}

// UplinkAnswered records whether the active interior router has a queue directory. It returns the
// records that this edge router must send there, or nil if there is no directory.
func (c *Catalog) UplinkAnswered(hasDirectory bool) Pending {
	c.changedAll, c.waypointsOnly, c.uplinkChangedAt = true, !hasDirectory, c.host.Now()
	c.names.SetRelayed(c.host.Uplink().ExchangesLists())
	c.ScheduleReconcile()
	if !hasDirectory {
		return nil
	}
	due := Pending{}
	for rec, s := range c.records {
		if s.advertised {
			due[rec] = struct{}{}
		}
	}
	return due
}

// UpdateForUplink removes one message's worth of records from due, and returns them with the body
// that reports them to the interior router.
func (c *Catalog) UpdateForUplink(due Pending) (taken []queuelink.Record, body amqp.List) {
	return due.takeUpdate(func(rec queuelink.Record) bool {
		s := c.records[rec]
		return s != nil && s.advertised
	}, queuelink.Record.String)
}

// ApplyUplinkUpdate applies the records that the active interior router has sent.
func (c *Catalog) ApplyUplinkUpdate(body any) {
	c.eachRecord(body, func(rec queuelink.Record, added bool) { c.setOrigin(rec, origin{kind: originUplink}, added) })
	c.ScheduleReconcile()
}

// UplinkLost drops the directory records learned from the interior router, so that the brokers
// behind it go offline.
func (c *Catalog) UplinkLost() {
	c.waypointsOnly, c.uplinkChangedAt = false, c.host.Now()
	c.originLost(origin{kind: originUplink})
}
