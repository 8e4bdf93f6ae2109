package queuelink

import (
	"hash/fnv"

	"qdrouter/amqp"
)

// propertyPlaces is the link property by which a browser's broker link continues where the earlier
// ones have ended (QUEUE 3.17).
const propertyPlaces amqp.Symbol = "qd.browsed"

// A Place is a queue browser's position: the latest message that it has received among those of one
// shard and priority. It is encoded as a [Mark].
type Place struct {
	Shard    uint64 // identifies the broker's part of the queue; see ShardID
	Priority uint8
	Seq      uint64
	Arrived  int64
}

// ShardID hashes a broker's store id, or the name that a queue shares with its replicas, into the
// [Place.Shard] under which a browser's position is saved.
func ShardID(name string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(name))
	return h.Sum64()
}

func (p Place) mark() Mark {
	m := NewMark(p.Seq, p.Arrived, p.Priority)
	m.Group = p.Shard
	return m
}

func placeOf(m Mark) Place { return Place{m.Group, m.Suspect(), m.Seq, m.Arrived()} }

// AppendTag appends the delivery tag of a browsed message.
func (p Place) AppendTag(b []byte) []byte { return p.mark().AppendTag(b, 0) }

// Places records how far one browser has got in each shard and priority, so that a new broker link
// can continue there.
type Places []Place

// maxPlaces bounds a browser's saved positions, so that an attach fits in a frame.
const maxPlaces = 320

// Note advances the browser's place to the message with the given delivery tag.
func (all *Places) Note(tag []byte) {
	mark, _ := ParseTag(tag)
	if mark.Seq == 0 {
		return
	}
	p := placeOf(mark)
	for i, old := range *all {
		if old.Shard == p.Shard && old.Priority == p.Priority {
			p.Arrived = max(p.Arrived, old.Arrived)
			(*all)[i] = p
			return
		}
	}
	if len(*all) < maxPlaces {
		*all = append(*all, p)
	}
}

// AddTo returns link properties with the browser's positions.
func (all Places) AddTo(properties amqp.Raw) amqp.Raw {
	encoded := Claims{}
	for _, p := range all {
		encoded = encoded.Add(p.mark())
	}
	return withProperty(properties, propertyPlaces, []byte(encoded))
}

// ParsePlaces reads a resuming browser's positions from link properties. stated is false for any
// other link.
func ParsePlaces(properties amqp.Raw) (all Places, stated bool) {
	encoded, stated := property(properties, propertyPlaces).([]byte)
	for rest := Claims(encoded); len(rest) >= markSize && len(all) < maxPlaces; {
		var m Mark
		m, rest = rest.Cut()
		all = append(all, placeOf(m))
	}
	return all, stated
}
