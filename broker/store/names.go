package store

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"qdrouter/broker/queue"
)

// namesFile lists the queues and topics that have an address, apart from queues.db. A router whose
// store is damaged needs them: it would otherwise take their names for ordinary addresses, and
// accept messages that no queue gets. The file holds
//
//	for each name: 1 for a topic or else 0, role, length as a varint, name
//	CRC-32C of the above 4   bytes, big-endian
//
// It is derived from the definitions, and is not synced. A commit adds the names of new queues, and
// a flush rewrites it.
const namesFile = "names"

// hasAddress reports whether clients may address a queue by its name. It relies on the definition
// alone, because the template that created the queue may be gone from the configuration.
func hasAddress(d *queue.Definition) bool {
	return (d.Role == queue.Live || d.Role.Elsewhere()) && (d.Subscription.Topic == "" || d.Subscription.Declared)
}

// A nameList tracks what was last written to namesFile, the list of queue and topic names that is
// kept outside queues.db in case that is damaged.
type nameList struct {
	mu      sync.Mutex
	version uint64 // Store.declared + 1 when the file was written
	end     int64  // the offset of its checksum
	sum     uint32
}

// updateNames rewrites namesFile, the separate list of queue and topic names, if the definitions
// have changed. After an error, the next call tries again. It runs during Open and before a flush.
func (s *Store) updateNames() {
	l := &s.names
	l.mu.Lock()
	defer l.mu.Unlock()
	version := s.declared.Load() + 1
	if s.opt.Replica || version == l.version {
		return
	}
	var entries []byte
	s.journalMu.RLock()
	for _, q := range s.queues {
		entries = appendName(entries, q.Definition)
	}
	s.journalMu.RUnlock()
	l.version, l.end, l.sum = version, 0, 0
	path := filepath.Join(s.dir, namesFile)
	if os.WriteFile(path+copySuffix, l.extend(entries), 0o600) != nil || os.Rename(path+copySuffix, path) != nil {
		l.discard(path)
	}
}

// addNames appends new queues to namesFile, the separate list of queue and topic names, because
// until a flush only one journal frame has their definitions.
func (s *Store) addNames(entries []byte) {
	if s.opt.Replica || len(entries) == 0 {
		return
	}
	l := &s.names
	l.mu.Lock()
	defer l.mu.Unlock()
	path, at := filepath.Join(s.dir, namesFile), l.end
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteAt(l.extend(entries), at)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		l.discard(path)
	}
}

// extend counts entries as written at the end of the list, and returns them with the new checksum.
func (l *nameList) extend(entries []byte) []byte {
	l.end, l.sum = l.end+int64(len(entries)), crc32.Update(l.sum, castagnoli, entries)
	return binary.BigEndian.AppendUint32(entries, l.sum)
}

// discard deletes a file that could not be updated. An outdated list would pass for a complete one.
func (l *nameList) discard(path string) {
	l.version = 0
	os.Remove(path)
}

// appendName appends a queue's entry for namesFile to b, unless the queue has no address.
func appendName(b []byte, d *queue.Definition) []byte {
	if !hasAddress(d) {
		return b
	}
	kind := byte(0)
	if d.Topic.Enabled {
		kind = 1
	}
	return append(binary.AppendUvarint(append(b, kind, byte(d.Role)), uint64(len(d.Name))), d.Name...)
}

// readNames returns the contents of namesFile, by name. ok is false if it is missing or damaged.
func readNames(dir string) (all map[string]queue.Definition, ok bool) {
	all = map[string]queue.Definition{}
	b, _ := os.ReadFile(filepath.Join(dir, namesFile))
	end := len(b) - checksumSize
	if end < 0 || binary.BigEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return all, false
	}
	r := fieldReader{b: b[:end]}
	for len(r.b) > 0 && !r.bad {
		d := queue.Definition{Durable: true}
		d.Topic.Enabled = r.readByte() == 1
		d.Role = queue.Role(r.readByte())
		d.Name = string(r.readBytes(r.uvarint()))
		all[d.Name] = d
	}
	return all, r.end() == nil
}

// Addresses returns the addressable queues and topics of the damaged store in dir. Some of the
// definitions may contain only the name, kind and role. It returns an error unless the list is
// certain to be complete.
func Addresses(dir string) ([]queue.Definition, error) {
	all, complete := readNames(dir)
	err := scanStore(dir, &scanner{repair: true, definitionsOnly: true}, func(s *scanner) error {
		for _, q := range s.queues {
			if q.record != nil && hasAddress(q.record.Definition) {
				all[q.record.Definition.Name] = *q.record.Definition
			}
		}
		if !complete && (s.unlisted || s.rootMissing || s.rootUnproven) {
			return errors.New("the names of its queues are lost, so the router cannot tell them from ordinary addresses")
		}
		return nil
	})
	return slices.Collect(maps.Values(all)), err
}
