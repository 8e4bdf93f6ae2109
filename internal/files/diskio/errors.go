package diskio

import (
	"errors"
	"slices"
	"strings"
	"syscall"
)

// ErrSync matches the error of a failed sync, whatever its cause. It is never temporary: the kernel may have dropped the data, so a
// later sync that succeeds does not prove that the data is on disk.
var ErrSync = errors.New("a sync has failed")

// A syncError matches ErrSync and has the text of its cause.
type syncError struct{ error }

func (e syncError) Is(target error) bool { return target == ErrSync }
func (e syncError) Unwrap() error        { return e.error }

// SyncFailed marks err as the error of a sync. It returns nil for nil.
func SyncFailed(err error) error {
	if err == nil {
		return nil
	}
	return syncError{err}
}

// IsTemporary reports whether an operation has failed only for lack of disk space, file descriptors or memory. It may be repeated.
// Every other error of a disk is final.
func IsTemporary(err error) bool {
	return causedOnlyBy(err, syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM)
}

// IsNoSpace reports whether err is temporary because the disk or a quota is full.
func IsNoSpace(err error) bool { return causedOnlyBy(err, syscall.ENOSPC, syscall.EDQUOT) }

// causedOnlyBy reports whether every error that err wraps is one of causes, and none is that of a sync. It compares text, because
// bbolt passes on only the text of some errors.
func causedOnlyBy(err error, causes ...syscall.Errno) bool {
	switch wrapper := err.(type) {
	case nil, syncError:
		return false
	case interface{ Unwrap() error }:
		return causedOnlyBy(wrapper.Unwrap(), causes...)
	case interface{ Unwrap() []error }:
		return !slices.ContainsFunc(wrapper.Unwrap(), func(err error) bool { return !causedOnlyBy(err, causes...) })
	}
	return slices.ContainsFunc(causes, func(cause syscall.Errno) bool { return strings.HasSuffix(err.Error(), cause.Error()) })
}
