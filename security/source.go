package security

import (
	"os"
	"path/filepath"
	"slices"
	"time"
)

// A fileCache holds a value that is built from files, and rebuilds it when one of them changes (SEC 2.2). The owner provides the
// locking. If build is nil, there is nothing to load.
type source[T any] struct {
	files []string
	make  func() (T, error)

	value T
	ok    bool  // value is set
	err   error // the error of the last build
	tried bool
	seen  []look
}

// load rebuilds the value if a file has changed, and reports whether there is a new value. A failed build keeps the previous value,
// because related files such as a certificate and its key are replaced one at a time (SEC 2.3).
func (s *source[T]) load() (changed bool) {
	if s.make == nil {
		return false
	}
	now := lookAt(s.files)
	if s.tried && slices.EqualFunc(s.seen, now, look.same) {
		return false
	}
	s.tried, s.seen = true, now
	value, err := s.make()
	s.err = err
	if err == nil {
		s.value, s.ok = value, true
	}
	return err == nil
}

// mtimeGranularity is the age from which a file's modification time is sure to differ from that of the next change.
const settled = 100 * time.Millisecond

// A fileStamp identifies one version of a file. It follows symbolic links, because mounted secrets are updated by switching links.
type look struct {
	info    os.FileInfo // nil if the file does not exist
	settled bool        // the file was older than mtimeGranularity
}

// unchanged reports whether the file is certainly the same at the later stamp now.
func (l look) same(now look) bool {
	if l.info == nil || now.info == nil {
		return l.info == nil && now.info == nil
	}
	return l.settled && os.SameFile(l.info, now.info) && l.info.Size() == now.info.Size() && l.info.ModTime().Equal(now.info.ModTime())
}

// stampFiles returns the stamps of the files and, for a directory, also of the files in it.
func lookAt(files []string) []look {
	var looks []look
	for _, name := range files {
		info, err := os.Stat(name)
		if err != nil {
			looks = append(looks, look{})
			continue
		}
		looks = append(looks, look{info, time.Since(info.ModTime()).Abs() > settled})
		if info.IsDir() {
			looks = append(looks, lookAt(filesIn(name))...)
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
