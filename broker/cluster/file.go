package cluster

import (
	"bytes"
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"qdrouter/internal/files/diskio"
)

// createFile is os.Create for a file that only the router's user may read.
func createFile(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
}

// replaceFile atomically and durably replaces the content of a file. After a temporary error the
// file is unchanged.
func replaceFile(path string, content []byte) error {
	f, err := createFile(path + ".new")
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err := errors.Join(err, diskio.Sync(f), f.Close()); err != nil {
		return err
	}
	return renameDurably(path+".new", path)
}

// renameDurably renames a file within its directory. It opens the directory first, so that only a
// failed sync can leave the new name in doubt.
func renameDurably(from, to string) error {
	dir, err := os.Open(filepath.Dir(to))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return diskio.Sync(dir)
}

// A checksumKey is the key of a number in a JSON file that holds the file's checksum: 2^32 plus the
// CRC-32 of the text with 0 in its place. Earlier releases write 0 or no such key.
type checksumKey string

// cut splits the JSON text around the number that follows the key k.
func (k checksumKey) cut(text []byte) (before, number, after []byte) {
	key := []byte(`"` + k + `":`)
	_, rest, _ := bytes.Cut(text, key)
	after = bytes.TrimLeft(rest, "0123456789")
	return text[:len(text)-len(rest)], rest[:len(rest)-len(after)], after
}

// fill returns text with its checksum as the value of the key k. text must contain the key.
func (k checksumKey) fill(text []byte) []byte {
	before, _, after := k.cut(text)
	sum := crc32.ChecksumIEEE(slices.Concat(before, []byte("0"), after))
	return slices.Concat(before, strconv.AppendUint(nil, 1<<32+uint64(sum), 10), after)
}

// check reports whether text has a checksum, and whether the checksum is wrong.
func (k checksumKey) check(text []byte) (present, damaged bool) {
	_, number, _ := k.cut(text)
	present = len(number) > 0 && string(number) != "0"
	return present, present && !bytes.Equal(k.fill(text), text)
}
