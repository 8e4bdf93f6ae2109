package broker

import (
	"encoding/binary"
	"encoding/json"
	"slices"

	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// The ledger stores what a restarted broker or a new leader needs to resume links (QUEUE 9.6): the
// numbers of the messages enqueued from each sender, the bindings that may reattach, and how far
// each queue may have delivered. It is an internal queue whose messages are pages of entries. A
// changed page is replaced in the next store batch, and so atomically with the messages that it
// describes.

const (
	ledgerName     = queuelink.InternalPrefix + "ledger"
	entriesPerPage = 8
)

// An entryKind says what an entry in the ledger, the stored state for resuming links, describes. It
// is the entry's first byte. The length of its content and the content follow.
type entryKind byte

const (
	entrySender  entryKind = 's'
	entryReach   entryKind = 'r'
	entryBinding entryKind = 'b'

	entryForwarded entryKind = 'f' // at the target, the senderRecord of a forwarding link
	entryForwarder entryKind = 'o' // at the source, the forwardRecord of a queue with forwardTo

	// entryStamp has the highest number and its stamp for a senderRecord, in the record's page. It is an entry of its own
	// because release 0.5.0 skips an unknown kind, but would misread a longer record.
	entryStamp entryKind = 't'
)

// A ledgerEntry is embedded in a value that must survive a restart or failover so that links can be
// resumed. It says how to encode the value, and which page (message) of the ledger, an internal
// queue, stores it.
type ledgerEntry struct {
	kind  entryKind
	value interface{ appendEntry([]byte) []byte }
	page  *ledgerPage // the page that stores the entry; nil while it is not in the ledger
}

type ledgerPage struct {
	entries []*ledgerEntry
	seq     queue.Seq // the ledger message that stores the page's latest version; 0 = none
	dirty   bool
}

type ledger struct {
	filling map[entryKind]*ledgerPage // the pages that get new entries; the kinds change at different rates
	dirty   []*ledgerPage
	waiters []func(error) // callbacks for the batch of the next write
	scratch []byte
}

// put schedules a new or changed entry to be stored by the ledger's next write.
func (g *ledger) put(e *ledgerEntry) {
	if e.page == nil {
		p := g.filling[e.kind]
		if p == nil || len(p.entries) == entriesPerPage {
			p = &ledgerPage{}
			g.filling[e.kind] = p
		}
		p.entries, e.page = append(p.entries, e), p
	}
	g.touch(e.page)
}

// remove schedules an entry to be deleted from the store by the ledger's next write, if the ledger
// has it.
func (g *ledger) remove(e *ledgerEntry) {
	if p := e.page; p != nil {
		p.entries = slices.DeleteFunc(p.entries, func(other *ledgerEntry) bool { return other == e })
		e.page = nil
		g.touch(p)
	}
}

func (g *ledger) touch(p *ledgerPage) {
	if !p.dirty {
		p.dirty = true
		g.dirty = append(g.dirty, p)
	}
}

// write adds the changed pages of link-resumption state to the batch that the store commits next,
// and has the waiters called when that batch is finished.
func (g *ledger) write(k *core) {
	for _, p := range g.dirty {
		p.dirty = false
		if k.hasLedger() && (p.seq != 0 || len(p.entries) > 0) {
			g.writePage(k, p)
		}
	}
	clear(g.dirty)
	g.dirty = g.dirty[:0]
	k.storeBatch.callbacks = append(k.storeBatch.callbacks, g.waiters...)
	g.waiters = nil
}

func (g *ledger) writePage(k *core, p *ledgerPage) {
	if p.seq != 0 {
		k.records[ledgerName].removeMessage(k, p.seq, true, queue.Taken)
		p.seq = 0
	}
	if len(p.entries) == 0 {
		return
	}
	page := make([]byte, 0, 80*len(p.entries))
	for _, e := range p.entries {
		g.scratch = e.value.appendEntry(g.scratch[:0])
		page = appendSized(append(page, byte(e.kind)), g.scratch)
		if r, ok := e.value.(*senderRecord); ok {
			g.scratch = r.appendStamp(g.scratch[:0])
			page = appendSized(append(page, byte(entryStamp)), g.scratch)
		}
	}
	p.seq = k.appendToRecord(ledgerName, page)
}

// read returns the contents of the stored entries by kind, and marks their pages for removal by the
// next write. The caller must call put for the entries that are still needed.
func (g *ledger) read(k *core) (map[entryKind][][]byte, error) {
	entries := map[entryKind][][]byte{}
	err := k.readRecord(ledgerName, func(seq queue.Seq, page []byte) {
		g.touch(&ledgerPage{seq: seq})
		for len(page) > 0 {
			kind := entryKind(page[0])
			var content []byte
			content, page = cutSized(page[1:])
			entries[kind] = append(entries[kind], content)
		}
	})
	return entries, err
}

// appendJSON appends a value that has strings and numbers only.
func appendJSON(content []byte, v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return append(content, text...)
}

// appendSized appends the length of content, and content.
func appendSized[T string | []byte](b []byte, content T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(content))), content...)
}

// cutSized reads the result of appendSized. Both results are empty if b is malformed.
func cutSized(b []byte) (content, rest []byte) {
	size, b := cutUvarint(b)
	if size > uint64(len(b)) {
		return nil, nil
	}
	return b[:size:size], b[size:]
}

// cutUvarint reads a varint. The results are 0 and nil if b is malformed.
func cutUvarint(b []byte) (v uint64, rest []byte) {
	v, n := binary.Uvarint(b)
	if n <= 0 {
		return 0, nil
	}
	return v, b[n:]
}
