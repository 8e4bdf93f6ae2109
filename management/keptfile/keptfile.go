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

// A Change is how one entity differs from the configuration file.
type Change struct {
	Version uint64 // of the format
	Number  uint64 // orders the changes by the creation of their entities

	Type, Key string
	Section   string `json:",omitzero"` // the digest of the section that the change overrides, or "" if there is none
	// Attributes is the AMQP map that defines the entity, or nil if the entity is deleted.
	Attributes []byte `json:",omitzero"`

	Tenant string `json:",omitzero"` // whose quota a queue counts against
	User   string `json:",omitzero"` // whose rate limits apply to its forwarding
}

// SameAs reports whether two changes to one entity say the same. Either may be nil.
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

// A Dir is the path of an existing directory with changes.
type Dir string

// PathOf returns the file for the changes to the entity of c.
func (d Dir) PathOf(c *Change) string {
	sum := sha256.Sum256([]byte(c.Key))
	return filepath.Join(string(d), fmt.Sprintf("%s-%x%s", c.Type, sum[:16], suffix))
}

// Write replaces the change to an entity, and returns when that would survive a power failure. Only the
// router's account can read the file, because it may have a password.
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

// MoveTo writes all changes of the directory to another one, and then removes it.
func (d Dir) MoveTo(other Dir, all []*Change) error {
	for _, c := range all {
		if err := other.Write(c); err != nil {
			return err
		}
	}
	return os.RemoveAll(string(d))
}

// Read returns all changes, in no order. It fails if one is damaged, or of a later release.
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
