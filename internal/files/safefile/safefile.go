// Package safefile reads the files that a configuration or a management request names. Such a name may lead to a pipe, a device
// or a huge file, none of which may block the router or exhaust its memory.
package safefile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"
)

// Size limits in bytes (docs/reference/details/limits.md).
const (
	// Small is for certificates, keys, passwords, name mappings and the SASL configuration.
	Small = 16 << 20
	// Large is for files that grow with the installation: the configuration, policy files and user databases.
	Large = 256 << 20
)

// ErrNotRegular is the cause of the error for a pipe, a socket or a device.
var ErrNotRegular = errors.New("not a regular file")

// readTimeout ends the read of a kernel file that claims to be regular but waits for data, such as /proc/kmsg. It has no effect
// on files on a disk.
const readTimeout = time.Second

// Read returns the contents of a regular file of at most limit bytes. It follows symbolic links, and reads /dev/null as an
// empty file. The error is an *fs.PathError.
func Read(path string, limit int64) ([]byte, error) {
	return readRegular(path, func(f *os.File) ([]byte, error) { return readAll(f, limit) })
}

// ReadStart is Read for the first n bytes of a file of any size. It returns fewer if the file is shorter.
func ReadStart(path string, n int) ([]byte, error) {
	return readRegular(path, func(f *os.File) ([]byte, error) { return io.ReadAll(io.LimitReader(f, int64(n))) })
}

func readRegular(path string, read func(*os.File) ([]byte, error)) ([]byte, error) {
	if err := Check(path); err != nil { // before the open, which has side effects on some devices
		return nil, err
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK|syscall.O_NOCTTY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if err := checkType(path, info); err != nil { // the file may have been replaced since Check
		return nil, err
	}
	_ = f.SetReadDeadline(time.Now().Add(readTimeout)) // fails for files that never wait
	return read(f)
}

// ReadArgument is Read for a file that is named on the command line. It may also be a pipe or a terminal, as in
// `-c <(generate)`, and is then read until it ends.
func ReadArgument(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readAll(f, limit)
}

// Check returns an error if path names something that Read refuses for its type. A missing file is not an error.
func Check(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return nil
	}
	return checkType(path, info)
}

func checkType(path string, info fs.FileInfo) error {
	kind := "a device"
	switch mode := info.Mode(); {
	case mode.IsRegular():
		return nil
	case mode.IsDir():
		return &fs.PathError{Op: "read", Path: path, Err: syscall.EISDIR}
	case mode&fs.ModeNamedPipe != 0:
		kind = "a pipe"
	case mode&fs.ModeSocket != 0:
		kind = "a socket"
	default:
		if null, err := os.Stat(os.DevNull); err == nil && os.SameFile(info, null) {
			return nil
		}
	}
	return &fs.PathError{Op: "read", Path: path, Err: fmt.Errorf("is %s, %w", kind, ErrNotRegular)}
}

func readAll(f *os.File, limit int64) ([]byte, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() <= limit {
		// The size is only a hint: pipes and kernel files have none, and a file may grow.
		data := bytes.NewBuffer(make([]byte, 0, info.Size()+bytes.MinRead))
		n, err := data.ReadFrom(io.LimitReader(f, limit+1))
		if err != nil {
			return nil, err
		}
		if n <= limit {
			return data.Bytes(), nil
		}
	}
	return nil, &fs.PathError{Op: "read", Path: f.Name(), Err: fmt.Errorf("is larger than the limit of %d bytes", limit)}
}
