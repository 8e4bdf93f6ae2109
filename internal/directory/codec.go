package directory

import (
	"encoding/binary"
	"errors"
	"maps"
	"math"

	"qdrouter/internal/queuelink"
)

// Messages and the state file are sequences of items. An item is its kind in one byte, the length
// of its fields, and the fields. Numbers and lengths are unsigned varints, and a text is its length
// and its bytes. A reader skips unknown kinds and surplus fields.

type itemKind byte

const (
	itemHave       itemKind = iota + 1 // list id, stamp, flag site: the sender's state of a list
	itemSummaryEnd                     // flag: the sender accepts no lists; with a site, the sum of the sites' lists
	itemBegin                          // header, stamp, time at which it was forgotten, flag: all entries follow, and not only changes; flags site, online and default store
	itemEntry                          // key, entry
	itemRemoval                        // key
	itemCommit                         // the list that itemBegin has started is complete
	itemOnline                         // list id: the sender can reach the list's broker
	itemEnd                            // the sender has sent every list that the receiver lacked when they exchanged summaries
	itemProbe                          // asks whether a list has arrived: wave id, list id, version, host
	itemAnswer                         // wave id, flag: the wave has met a router that exchanges no lists
	itemLocal                          // only in the file, after itemCommit: flag expired, the uplinks
	itemRestricted                     // only in the file: this router is a restricted edge router

	// The following items are only in the exchange between a site and its interior router.
	itemAskSpan  // to a site: span
	itemSameSpan // to a site: span, whose sums are equal
	itemSums     // from a site: span, the sum of each child
	itemStamps   // from a site: span, the id and stamp of each list in it
	itemWatch    // from a site: subject, flag: it is watched; stamp, flag site
	itemState    // to a site: list id, flag: it is online; else for how many milliseconds it has been offline
	itemWatched  // to a site: subject; the answer to its watch is complete
	itemRemoved  // to a site: list id; the sender no longer has the list
)

// The flags of an entry.
const (
	flagTopic = 1 << iota
	flagDurable
	flagExclusive
	flagOfTemplate
	flagSubscribed
	flagPrimary
	flagCopiedTo // the checksums of Entry.CopiedTo are the last fields
)

func appendItem(b []byte, kind itemKind, fields []byte) []byte {
	return append(binary.AppendUvarint(append(b, byte(kind)), uint64(len(fields))), fields...)
}

func appendText[T ~string](b []byte, s T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendTexts(b []byte, texts []string) []byte {
	b = binary.AppendUvarint(b, uint64(len(texts)))
	for _, s := range texts {
		b = appendText(b, s)
	}
	return b
}

func bit(set bool, value byte) byte {
	if set {
		return value
	}
	return 0
}

func appendFlag(b []byte, set bool) []byte { return append(b, bit(set, 1)) }

func appendStamp(b []byte, s stamp) []byte {
	return binary.AppendUvarint(appendFlag(binary.AppendUvarint(b, s.version), s.forgotten), s.digest)
}

func appendSiteStamp(b []byte, s stamp) []byte { return appendFlag(appendStamp(b, s), s.site) }

func appendSum(b []byte, s sum) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, s.count), s.digest)
}

func appendKey(b []byte, key Key) []byte { return appendFlag(appendText(b, key.Name), key.Template) }

// appendEntry appends the fields of an itemEntry.
func appendEntry(b []byte, key Key, e *Entry) []byte {
	b = append(appendKey(b, key), byte(e.Role), bit(e.Topic, flagTopic)|bit(e.Durable, flagDurable)|bit(e.Exclusive, flagExclusive)|
		bit(e.OfTemplate, flagOfTemplate)|bit(e.Use == Subscribed, flagSubscribed)|bit(e.Use == Primary, flagPrimary)|
		bit(e.CopiedTo != Ref{}, flagCopiedTo))
	for _, n := range [...]uint64{uint64(e.Since), uint64(e.Queue), uint64(e.Epoch), uint64(e.FromQueue)} {
		b = binary.AppendUvarint(b, n)
	}
	b = appendText(b, e.From)
	if e.CopiedTo != (Ref{}) {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(e.CopiedTo.host)), uint64(e.CopiedTo.topic))
	}
	return b
}

func appendHave(b []byte, id ID, s stamp) []byte {
	return appendItem(b, itemHave, appendSiteStamp(appendText(nil, id), s))
}

func appendSummaryEnd(b []byte, takesNoLists bool, sites sum) []byte {
	return appendItem(b, itemSummaryEnd, appendSum(appendFlag(nil, takesNoLists), sites))
}

func appendOnline(b []byte, id ID) []byte { return appendItem(b, itemOnline, appendText(nil, id)) }

func appendProbe(b []byte, wave string, a Announcement, host queuelink.Host) []byte {
	return appendItem(b, itemProbe, appendText(binary.AppendUvarint(appendText(appendText(nil, wave), a.ID), a.Version), host))
}

func appendAnswer(b []byte, wave string, hasDispatch bool) []byte {
	return appendItem(b, itemAnswer, appendFlag(appendText(nil, wave), hasDispatch))
}

func appendBegin(b []byte, l *list, whole, online bool) []byte {
	f := appendText(appendText(appendText(nil, l.ID), l.Host), l.Store)
	f = appendFlag(append(binary.AppendUvarint(f, l.Term), byte(l.Author)), l.Dispensable)
	f = appendStamp(appendTexts(appendTexts(f, l.Logs), l.Follows), l.stamp)
	f = appendFlag(binary.AppendUvarint(f, uint64(l.forgottenAt)), whole)
	return appendItem(b, itemBegin, appendFlag(appendFlag(appendFlag(f, l.site), online), l.DefaultStore))
}

// pieceSize is the approximate limit, in bytes, of each slice that encodeEntries returns.
const pieceSize = 16 << 10

// encodeEntries encodes an itemEntry for each of the keys that is in l, and an itemRemoval for each
// other key.
func encodeEntries[V any](l *list, keys map[Key]V) (pieces [][]byte) {
	var piece, fields []byte
	for key := range maps.Keys(keys) {
		if e, listed := l.entries[key]; listed {
			fields = appendEntry(fields[:0], key, &e)
			piece = appendItem(piece, itemEntry, fields)
		} else {
			fields = appendKey(fields[:0], key)
			piece = appendItem(piece, itemRemoval, fields)
		}
		if len(piece) >= pieceSize {
			pieces, piece = append(pieces, piece), nil
		}
	}
	return append(pieces, piece)
}

// encode returns the items of all entries. All peers and the file share the result, which must not
// be changed.
func (l *list) encode() [][]byte {
	if l.encoded == nil {
		l.encoded = encodeEntries(l, l.entries)
	}
	return l.encoded
}

var errMalformed = errors.New("an item is malformed")

// eachItem calls f for each item in data, until f fails or reads beyond the item.
func eachItem(data []byte, f func(itemKind, *reader) error) error {
	for all := (reader{b: data}); len(all.b) > 0; {
		kind, fields := itemKind(all.byte()), reader{b: all.bytes()}
		if all.err != nil {
			return all.err
		}
		if err := f(kind, &fields); err != nil {
			return err
		}
		if fields.err != nil {
			return fields.err
		}
	}
	return nil
}

// A reader reads fields. After an error it returns zero values.
type reader struct {
	b   []byte
	err error
}

func (r *reader) fail() { r.b, r.err = nil, errMalformed }

func (r *reader) byte() (b byte) {
	if len(r.b) == 0 {
		r.fail()
		return 0
	}
	b, r.b = r.b[0], r.b[1:]
	return b
}

func (r *reader) number() uint64 {
	n, length := binary.Uvarint(r.b)
	if length <= 0 {
		r.fail()
		return 0
	}
	r.b = r.b[length:]
	return n
}

func (r *reader) bytes() (b []byte) {
	n := r.number()
	if n > uint64(len(r.b)) {
		r.fail()
		return nil
	}
	b, r.b = r.b[:n], r.b[n:]
	return b
}

func (r *reader) flag() bool   { return r.byte() != 0 }
func (r *reader) text() string { return string(r.bytes()) }

// lateFlag reads a flag that a stored state file may lack.
func (r *reader) lateFlag() bool { return len(r.b) > 0 && r.flag() }

func (r *reader) sum() sum { return sum{r.number(), r.number()} }

func (r *reader) siteStamp() stamp {
	s := r.stamp()
	s.site = r.lateFlag()
	return s
}

func (r *reader) stamp() stamp {
	s := stamp{version: r.number(), forgotten: r.flag(), digest: r.number()}
	if s.version > math.MaxInt64 { // the list's broker must be able to issue a higher version
		r.fail()
	}
	return s
}

func (r *reader) texts() (texts []string) {
	for n := r.number(); n > 0 && r.err == nil; n-- {
		texts = append(texts, r.text())
	}
	return texts
}

func (r *reader) key() Key {
	key := Key{r.text(), r.flag()}
	if key.Template && key.Name != queuelink.TemplatePrefix(key.Name) {
		r.fail()
	}
	return key
}

func (r *reader) entry() (Key, Entry) {
	key, role, flags := r.key(), Role(r.byte()), r.byte()
	if role > deleted { // an unknown role, from a later release
		role = Standby
	}
	e := Entry{
		Role: role, Topic: flags&flagTopic != 0, Durable: flags&flagDurable != 0, Exclusive: flags&flagExclusive != 0, Since: int64(r.number()),
		OfTemplate: flags&flagOfTemplate != 0, Use: max(Use(bit(flags&flagSubscribed != 0, byte(Subscribed))), Use(bit(flags&flagPrimary != 0, byte(Primary)))),
		Lineage: Lineage{Queue: uint32(r.number()), Epoch: uint32(r.number()), FromQueue: uint32(r.number()), From: r.text()},
	}
	if flags&flagCopiedTo != 0 {
		e.CopiedTo = Ref{uint32(r.number()), uint32(r.number())}
	}
	return key, e
}

func (r *reader) begin() *update {
	u := &update{
		Header: Header{
			ID: ID(r.text()), Host: queuelink.Host(r.text()), Store: r.text(), Term: r.number(), Author: Author(r.byte()), Dispensable: r.flag(),
			Logs: r.texts(), Follows: r.texts(),
		},
		stamp: r.stamp(), forgottenAt: int64(r.number()), whole: r.flag(), entries: map[Key]*Entry{},
	}
	u.site, u.online, u.DefaultStore = r.lateFlag(), r.lateFlag(), r.lateFlag()
	return u
}
