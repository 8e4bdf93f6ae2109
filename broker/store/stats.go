package store

import (
	"os"
	"path/filepath"
	"time"

	"qdrouter/internal/files/diskio"
)

// Stats are the statistics of a store. Counters start at Open.
type Stats struct {
	Size                   int64 // disk space of all files in the directory, in bytes
	Live                   int64 // bytes of queues.db that are in use
	Free, Reserve          int64 // bytes that are free on the disk, and that should stay free
	Commits                uint64
	Ops                    uint64        // committed operations; Ops/Commits is the average per commit
	Damaged                uint64        // records that were quarantined or skipped because their checksum was wrong
	LatencyP50, LatencyP99 time.Duration // latency of commits, including the write and the fsync
	Full                   bool          // the store accepts no more durable messages; see [Store.Full]
	Failed                 error         // the disk error that has failed the store, or nil
	Deleted                bool          // a file of the store was deleted or moved, so the store counts as full
}

// Stats returns the current statistics.
func (s *Store) Stats() Stats {
	size := dirSize(s.dir, 2) // two levels reach the Raft log in a quarantined copy of a member's data
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.stats
	st.Size, st.Live, st.Full = size, s.file.live.Load(), s.Full()
	st.Free, st.Reserve, st.Deleted = s.available.Load(), s.opt.Reserve, s.deleted.Load()
	st.LatencyP50, st.LatencyP99 = s.latency.Quantile(0.5), s.latency.Quantile(0.99)
	return st
}

// dirSize returns the disk space of the files in dir and in that many levels of subdirectories.
func dirSize(dir string, levels int) (size int64) {
	entries, _ := os.ReadDir(dir) // unreadable and just-removed entries count as empty
	for _, e := range entries {
		if e.IsDir() && levels > 0 {
			size += dirSize(filepath.Join(dir, e.Name()), levels-1)
		} else if info, err := e.Info(); err == nil {
			size += diskio.Allocated(info)
		}
	}
	return size
}
