package security

import (
	"os"
	"path/filepath"
	"slices"
	"time"
)

// A fileCache holds a value that is built from files, and rebuilds it when one of them changes (SEC 2.2). The owner provides the
// locking. If build is nil, there is nothing to load.
type fileCache[T any] struct {
	files []string
	build func() (T, error)

	value  T
	ok     bool  // value is set
	err    error // the error of the last build
	tried  bool
	stamps []fileStamp
}

// load rebuilds the value if a file has changed, and reports whether there is a new value. A failed build keeps the previous value,
// because related files such as a certificate and its key are replaced one at a time (SEC 2.3).
func (s *fileCache[T]) load() (changed bool) {
	if s.build == nil {
		return false
	}
	now := stampFiles(s.files)
	if s.tried && slices.EqualFunc(s.stamps, now, fileStamp.unchanged) {
		return false
	}
	s.tried, s.stamps = true, now
	value, err := s.build()
	s.err = err
	if err == nil {
		s.value, s.ok = value, true
	}
	return err == nil
}

// mtimeGranularity is the age from which a file's modification time is sure to differ from that of the next change.
const mtimeGranularity = 100 * time.Millisecond

// A fileStamp identifies one version of a file. It follows symbolic links, because mounted secrets are updated by switching links.
type fileStamp struct {
	info    os.FileInfo // nil if the file does not exist
	settled bool        // the file was older than mtimeGranularity
}

// unchanged reports whether the file is certainly the same at the later stamp now.
func (l fileStamp) unchanged(now fileStamp) bool {
	if l.info == nil || now.info == nil {
		return l.info == nil && now.info == nil
	}
	return l.settled && os.SameFile(l.info, now.info) && l.info.Size() == now.info.Size() && l.info.ModTime().Equal(now.info.ModTime())
}

// stampFiles returns the stamps of the files and, for a directory, also of the files in it.
func stampFiles(files []string) []fileStamp {
	var looks []fileStamp
	for _, name := range files {
		info, err := os.Stat(name)
		if err != nil {
			looks = append(looks, fileStamp{})
			continue
		}
		looks = append(looks, fileStamp{info, time.Since(info.ModTime()).Abs() > mtimeGranularity})
		if info.IsDir() {
			looks = append(looks, stampFiles(filesIn(name))...)
		}
	}
	return looks
}

// filesIn lists the files in a directory, without its subdirectories.
func filesIn(folder string) (files []string) {
	entries, _ := os.ReadDir(folder)
	for _, e := range entries {
		name := filepath.Join(folder, e.Name())
		if info, err := os.Stat(name); err == nil && !info.IsDir() {
			files = append(files, name)
		}
	}
	return files
}
