package diskio

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// ReplaceOptions adjust [Replace]. The zero value gives the file mode 0600, and does not sync its
// directory, so a power failure may bring back the previous content.
type ReplaceOptions struct {
	// Durable also syncs the directory.
	Durable bool
	// Like gives the file this owner and mode. It is for a file in a user's directory, so the
	// temporary file gets a random name instead of path.new, which may be the user's.
	Like fs.FileInfo
}

// Replace atomically gives a file new content, which it syncs first. After a temporary error the
// file is unchanged. Calls for one path must not overlap.
func Replace(path string, content []byte, o ReplaceOptions) (err error) {
	var f *os.File
	if o.Like != nil {
		f, err = os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	} else {
		_ = os.Remove(path + ".new") // left by a crash
		f, err = os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	}
	if err != nil {
		return err
	}
	rename := os.Rename
	if o.Durable {
		rename = RenameDurably
	}
	if err = errors.Join(fill(f, content, o.Like), f.Close()); err == nil {
		err = rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name())
	}
	return err
}

// fill gives a new file its content and, unless like is nil, its owner and mode, and syncs it.
func fill(f *os.File, content []byte, like fs.FileInfo) error {
	if like != nil {
		if owner, ok := like.Sys().(*syscall.Stat_t); ok {
			if err := f.Chown(int(owner.Uid), int(owner.Gid)); err != nil {
				return err
			}
		}
		if err := f.Chmod(like.Mode().Perm()); err != nil {
			return err
		}
	}
	if _, err := f.Write(content); err != nil {
		return err
	}
	return Sync(f)
}

// RenameDurably renames a file within its directory. It opens the directory first, so that only a
// failed sync can leave the new name in doubt.
func RenameDurably(from, to string) error {
	dir, err := os.Open(filepath.Dir(to))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return Sync(dir)
}
