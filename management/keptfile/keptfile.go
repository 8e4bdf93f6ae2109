// Package keptfile stores the changes that management requests have made, one file for each entity, so
// that a change costs one small write. docs/spec/storage-formats.md has the format.
package keptfile

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"qdrouter/amqp"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/format"
	"qdrouter/internal/files/safefile"
)

const (
	suffix  = ".change"
	maxSize = 64 << 20
)

// A Change records how one entity differs from the configuration file.
type Change struct {
	Version uint64 // Version is the version of the file format.
	Number  uint64 // Number orders the changes by when their entities were created.

	Type, Key string
	// Section is the digest of the section that the change overrides, or "" if there is none.
	Section string `json:",omitzero"`
	// Attributes is the AMQP map that defines the entity, or nil if the entity is deleted.
	Attributes []byte `json:",omitzero"`

	Tenant string `json:",omitzero"` // Tenant is the tenant whose quota a queue counts against.
	User   string `json:",omitzero"` // User is the user whose rate limits apply to a queue's forwarding.
}

// SameAs reports whether two changes to the same entity have equal content. Either change may be nil.
func (c *Change) SameAs(o *Change) bool {
	if c == nil || o == nil {
		return c == o
	}
	return c.Section == o.Section && bytes.Equal(c.Attributes, o.Attributes) && c.Tenant == o.Tenant && c.User == o.User
}

// Given returns the decoded Attributes.
func (c *Change) Given() (amqp.Map, error) {
	if c.Attributes == nil {
		return nil, nil
	}
	value, _, err := amqp.DecodeValue(c.Attributes)
	given, ok := value.(amqp.Map)
	if err != nil || !ok {
		return nil, errors.New("its attributes are damaged")
	}
	return append(amqp.Map{}, given...), nil
}

// A Dir is the path of an existing directory that stores changes.
type Dir string

// PathOf returns the path of the file that stores the change to the entity of c.
func (d Dir) PathOf(c *Change) string {
	sum := sha256.Sum256([]byte(c.Key))
	return filepath.Join(string(d), fmt.Sprintf("%s-%x%s", c.Type, sum[:16], suffix))
}

// Write stores c in place of any earlier change to its entity, and returns once the file is synced to disk.
// Only the router's account can read the file, because a change may contain a password.
func (d Dir) Write(c *Change) error {
	c.Version = format.Changes
	text, err := format.MarshalJSON(c, format.First) // the version is a field, so that every file states it
	if err != nil {
		return err
	}
	return diskio.Replace(d.PathOf(c), append(text, '\n'), diskio.ReplaceOptions{Durable: true})
}

// Remove removes the change to the entity of c.
func (d Dir) Remove(c *Change) error {
	if err := os.Remove(d.PathOf(c)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return diskio.SyncDir(string(d))
}

// MoveTo writes the changes in all to the directory other, and then removes the directory d.
func (d Dir) MoveTo(other Dir, all []*Change) error {
	for _, c := range all {
		if err := other.Write(c); err != nil {
			return err
		}
	}
	return os.RemoveAll(string(d))
}

// Read returns all changes, in no particular order. It fails if a change is damaged or was written in the
// format of a later release.
func (d Dir) Read(isType func(string) bool) (all []*Change, err error) {
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), suffix) {
			continue
		}
		path, c := filepath.Join(string(d), e.Name()), new(Change)
		text, err := safefile.Read(path, maxSize)
		if err == nil {
			err = format.UnmarshalJSON("it", text, c, format.Changes)
		}
		if err == nil && d.PathOf(c) != path {
			err = errors.New("its name does not match its content")
		} else if err == nil && !isType(c.Type) {
			err = format.Unknown("it", "type "+c.Type)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot read the kept change %s: %w. To start without that change, delete the file", path, err)
		}
		all = append(all, c)
	}
	return all, nil
}
