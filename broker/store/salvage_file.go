package store

import (
	"bytes"
	"encoding/binary"
	"math"

	"qdrouter/broker/internal/boltpage"
	"qdrouter/broker/queue"
)

// A rootBucket is the content of a page that may be the root of the file.
type rootBucket struct {
	buckets map[string]boltpage.Bucket
	meta    map[string][]byte
	holes   int
}

func (s *scanner) readRoot(b boltpage.Bucket) rootBucket {
	r := rootBucket{buckets: map[string]boltpage.Bucket{}, meta: map[string][]byte{}}
	hole := func([]byte) { r.holes++ }
	s.file.Walk(b, func(item boltpage.Item) {
		if item.Bucket != nil && isSummaryBucket(item.Key) {
			return
		}
		name := string(item.Key)
		_, _, ofQueue := parseBucketName(item.Key)
		_, repeated := r.buckets[name]
		if item.Bucket == nil || repeated || !(ofQueue || name == string(bucketMeta) || name == string(bucketQueues) || name == string(bucketDamaged)) {
			r.holes++
			return
		}
		r.buckets[name] = *item.Bucket
	}, hole)
	s.file.Walk(r.buckets[string(bucketMeta)], func(item boltpage.Item) { r.meta[string(item.Key)] = item.Value }, hole)
	return r
}

// lastFlushed returns the number of the last commit in the tree.
func (r *rootBucket) lastFlushed() uint64 { return lastFlushed(r.meta) }

func (r *rootBucket) hasMeta() bool { return len(r.meta[string(keyFormat)]) == 4 }

// chooseRoot returns the bbolt root page from which to read a possibly damaged queues.db: normally
// the one that the newest meta page names. If a meta page or that root is damaged, it sets
// s.rootUnproven. When repairing, it then returns the most recent root among all pages, which may
// be an old one.
func (s *scanner) chooseRoot() (best rootBucket) {
	named := s.file.Roots()
	if len(named) > 0 {
		best = s.readRoot(named[0])
	}
	if len(named) == 2 && best.hasMeta() {
		return best
	}
	s.rootUnproven = true
	if !s.repair {
		return best
	}
	for _, b := range s.file.FindRoots(bucketMeta) {
		r := s.readRoot(b)
		better := r.lastFlushed() > best.lastFlushed() || (r.lastFlushed() == best.lastFlushed() && len(r.buckets) > len(best.buckets))
		if r.hasMeta() && (better || !best.hasMeta()) {
			best = r
			best.holes++ // the page may be only a part of a root
		}
	}
	return best
}

// maxPlausibleVersion distinguishes a newer format from damage when no checksum confirms the stored
// format version. A version at or above this limit counts as damaged.
const maxPlausibleVersion = 100

// readFile reads the records that the tree of queues.db leads to.
func (s *scanner) readFile() {
	root := s.chooseRoot()
	s.damage += root.holes
	s.rootMissing = root.holes > 0 || !root.hasMeta()
	s.salt, s.mark, s.lastFlushed = root.meta[string(keySalt)], root.meta[string(keyMark)], root.lastFlushed()
	s.quarantined = saysIncomplete(root.meta[string(keyIncomplete)])
	if state, ok := bytes.CutPrefix(root.meta[string(keyState)], s.salt); ok && len(state) == 1 {
		s.state = runState(state[0])
	}
	if sealed := sealedVersion(root.meta); sealed > 0 {
		s.version = sealed
	} else if version, err := fileVersion(root.meta[string(keyFormat)]); version < maxPlausibleVersion && s.usable(err) {
		s.version = version
	} else {
		s.damage++
	}

	damaged := func([]byte) { s.damage++; s.unlisted = true }
	s.file.Walk(root.buckets[string(bucketQueues)], func(item boltpage.Item) {
		if id, record, err := parseQueueRecord(item.Key, item.Value); s.usable(err) {
			s.queue(id).record = record
		} else {
			damaged(nil)
		}
	}, damaged)

	for name, b := range root.buckets {
		if k, id, ok := parseBucketName([]byte(name)); ok {
			if s.queue(id).record == nil && id != payloadQueue {
				damaged(nil)
				s.rootMissing = true // the name of the bucket may be damaged instead
			}
			if !s.definitionsOnly {
				s.readBucket(k, id, b)
			}
		}
	}
}

// readBucket records the intact records of one bucket of queue id, and counts the damaged ones. For
// a bucket of messages, it also records the ranges of sequence numbers that may be lost.
func (s *scanner) readBucket(k kind, id queue.ID, b boltpage.Bucket) {
	q := s.queue(id)
	damageBefore, previous, open := s.damage, queue.Seq(0), false
	hole := func(first []byte) {
		s.damage++
		if k == frameMessage && !open {
			from := previous + 1
			if len(first) == 8 {
				from = max(from, seqOf(first))
			}
			q.gaps, open = append(q.gaps, gap{from, math.MaxUint64}), true
		}
	}
	intact := 0
	s.file.Walk(b, func(item boltpage.Item) {
		key, ok := verifyRecord(k, id, item.Key, item.Value)
		var l location
		if ok {
			l, _, ok = s.locate(k, item.Value, 0, item.At)
		}
		switch {
		case !ok || (k == recordID && len(item.Value) != checksumSize+8):
			hole(nil)
			if k == frameMessage && key.seq != 0 {
				q.unreadable = append(q.unreadable, key.seq)
			}
			return
		case k == frameMessage:
			if open {
				q.gaps[len(q.gaps)-1].last = key.seq - 1
			}
			q.messages[key.seq], previous, open = l, key.seq, false
		case k == recordID:
			q.ids[key.seq] = binary.BigEndian.Uint64(item.Value[checksumSize:])
		default:
			q.others[key] = l
		}
		intact++
	}, hole)

	if intact == 0 && s.damage > damageBefore && k != frameMessage {
		s.rootMissing = true // this may be a bucket of messages with a damaged name
	}
	switch k {
	case frameChange, recordID:
		q.stateLost = q.stateLost || s.damage > damageBefore
	case frameMessage:
		q.hasBucket, q.missingDigest = true, b.Sequence
		for seq := range q.messages {
			q.missingDigest -= digest(id, seq)
		}
		if q.missingDigest != 0 && len(q.gaps) == 0 {
			s.damage++
		}
	}
}
