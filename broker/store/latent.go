package store

import (
	"sync/atomic"

	"go.etcd.io/bbolt"
)

// A recordRef identifies a record of the file.
type recordRef struct{ bucket, key string }

// latentDamage tracks the records whose checksum was wrong when the store was opened, until they have been removed or replaced.
type latentDamage struct {
	found   int
	records []recordRef // only a flush changes it
	remains atomic.Bool
}

func (d *latentDamage) init(records []recordRef) {
	d.found, d.records = len(records), records
	d.remains.Store(len(records) > 0)
}

// prune drops records from the list up to the first that is still damaged. After a read error that record counts as damaged.
func (d *latentDamage) prune(f *dbFile) {
	if len(d.records) == 0 {
		return
	}
	f.view(func(tx *bbolt.Tx) error {
		for len(d.records) > 0 && !d.records[0].isDamaged(tx) {
			d.records = d.records[1:]
		}
		return nil
	})
	d.remains.Store(len(d.records) > 0)
}

// isDamaged reports whether the record exists and has a wrong checksum.
func (r recordRef) isDamaged(tx *bbolt.Tx) bool {
	bucket := tx.Bucket([]byte(r.bucket))
	if bucket == nil {
		return false
	}
	record := bucket.Get([]byte(r.key))
	k, id, _ := parseBucketName([]byte(r.bucket))
	_, intact := verifyRecord(k, id, []byte(r.key), record)
	return record != nil && !intact
}

// DamagedAtOpen returns how many records of the file had a wrong checksum when the store was opened. A damaged message is quarantined
// only when it is read.
func (s *Store) DamagedAtOpen() int { return s.latent.found }

// HasDamagedRecords reports whether the file still contains one of the records that DamagedAtOpen counts.
func (s *Store) HasDamagedRecords() bool { return s.latent.remains.Load() }
