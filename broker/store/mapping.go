package store

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// adviseMapping calls madvise for this process's mappings of a file. It is only an optimization,
// and does nothing without /proc.
func adviseMapping(path string, advice uintptr) {
	maps, _ := os.ReadFile("/proc/self/maps")
	path, _ = filepath.Abs(path)
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return
	}
	for line := range strings.Lines(string(maps)) {
		var start, end uintptr
		if !strings.HasSuffix(line, " "+path+"\n") {
			continue
		}
		if _, err := fmt.Sscanf(line, "%x-%x ", &start, &end); err == nil {
			syscall.Syscall(syscall.SYS_MADVISE, start, end-start, advice)
		}
	}
}

// releaseMappedPages frees the resident memory that reading the memory-mapped file has filled,
// which the kernel counts against the process. The caller must be in a read transaction, which
// keeps bbolt from remapping the file.
func (f *dbFile) releaseMappedPages() { adviseMapping(f.path, syscall.MADV_DONTNEED) }

// keepReadAhead keeps the kernel's read-ahead on for the mapping of path that bbolt is about to
// create. It turns read-ahead on periodically, and a last time when the caller calls opened.
//
// bbolt turns read-ahead off, and then visits every page before its Open returns. A file that does
// not fit into the page cache would be read page by page, at the start and again while its queues
// drain.
func keepReadAhead(path string) (opened func()) {
	done := make(chan struct{})
	var advising sync.WaitGroup
	advising.Go(func() {
		for open := false; !open; adviseMapping(path, syscall.MADV_NORMAL) {
			select {
			case <-done:
				open = true
			case <-time.After(50 * time.Millisecond):
			}
		}
	})
	return func() {
		close(done)
		advising.Wait()
	}
}
