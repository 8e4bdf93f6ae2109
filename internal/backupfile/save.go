package backupfile

import (
	"crypto/rand"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"qdrouter/internal/files/diskio"
)

// Save creates the file at path with mode 0600 and the bytes that write produces. The file gets its name only when write
// has succeeded and the data is on disk. An existing file is an error that matches [fs.ErrExist], unless replace is set.
func Save(path string, replace bool, write func(io.Writer) error) error {
	if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", path)
	} else if err == nil && !replace {
		return fmt.Errorf("%s: %w", path, fs.ErrExist)
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()

	// A file without a name disappears even if the process is killed. Not every file system supports that.
	partial := path + "." + rand.Text()[:8] + ".part"
	defer os.Remove(partial)
	f, err := diskio.CreateUnnamed(dir.Name())
	unnamed := err == nil
	if !unnamed {
		if f, err = os.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); err != nil {
			return err
		}
	}
	defer f.Close()
	if err := write(f); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	if unnamed {
		if err := diskio.Link(f, partial); err != nil {
			return &fs.PathError{Op: "link", Path: partial, Err: err}
		}
	}
	if err := os.Rename(partial, path); err != nil {
		return err
	}
	return dir.Sync()
}
