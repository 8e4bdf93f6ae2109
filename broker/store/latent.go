package store

import (
	"sync/atomic"

	"go.etcd.io/bbolt"
)

// A recordRef identifies a record of the file.
type recordRef struct{ bucket, key string }

// latentDamage tracks the records whose checksum was wrong when the store was opened, until they no
// longer matter.
type latentDamage struct {
	records []recordRef // after Open, only a flush changes the list
	remains atomic.Bool
}

func (d *latentDamage) init(records []recordRef) {
	d.records = records
	d.remains.Store(len(records) > 0)
}

// prune removes records that no longer matter from the front of the list. It stops at the first
// record that still matters or cannot be read.
func (d *latentDamage) prune(f *dbFile) {
	if len(d.records) == 0 {
		return
	}
	f.view(func(tx *bbolt.Tx) error {
		for len(d.records) > 0 && !d.records[0].matters(tx) {
			d.records = d.records[1:]
		}
		return nil
	})
	d.remains.Store(len(d.records) > 0)
}

// matters reports whether the damaged record still exists, or a remaining message may need it.
func (r recordRef) matters(tx *bbolt.Tx) bool {
	k, id, _ := parseBucketName([]byte(r.bucket))
	key, messages := []byte(r.key), bucketOf(tx, frameMessage, id)
	var record []byte
	if bucket := bucketOf(tx, k, id); bucket != nil {
		record = bucket.Get(key)
	}
	switch _, intact := verifyRecord(k, id, key, record); {
	case record != nil && !intact:
		return true
	case k == framePiece: // a missing piece is listed under its own key
		return record == nil && messages != nil && len(key) >= 8 && messages.Get(key[:8]) != nil
	}
	// The keys of message records are verified by the bucket's digest. For any other record, the
	// damage may be in its key or kind, so it may belong to any message of the queue.
	return k != frameMessage && newCursor(messages).key != nil
}

// HasDamagedRecords reports whether a record that was damaged when the store was opened may still
// be needed. A damaged message is quarantined only when it is read.
func (s *Store) HasDamagedRecords() bool { return s.latent.remains.Load() }
