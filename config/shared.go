package config

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"qdrouter/internal/files/textfile"
)

// MaxSharedSize is the size limit of a shared file, in bytes.
const MaxSharedSize = 1 << 20

// A SharedText is one version of the network's shared file (CFG 2.8). It is immutable.
type SharedText struct {
	Name   string // the file's name, which selects the format and locates errors
	Data   []byte
	Serial int64
	Digest string // a hash that is equal for texts that differ at most in encoding and line ends

	version *Entity
}

// ReadShared reads the shared file at path. The error is a *FileError or a *LoadError.
func ReadShared(path string) (*SharedText, error) {
	data, err := readFile(path)
	if err != nil {
		return nil, err
	}
	return ParseShared(path, data)
}

// ParseShared checks the size, the syntax and the version section of a shared file. The other
// sections are checked by [SharedText.Check] and [Config.WithShared]. The error is a *LoadError.
func ParseShared(name string, data []byte) (*SharedText, error) {
	l := &loader{config: &Config{Path: name}}
	t := &SharedText{Name: name, Data: data}
	if len(data) > MaxSharedSize {
		l.addSyntaxErrors(name, &syntaxError{text: fmt.Sprintf("the file has %d bytes, and a shared file may have at most %d", len(data), MaxSharedSize)})
	} else if sections, complete := l.parseSections(name, FormatOf(name), data); complete {
		t.version = l.readVersion(name, sections)
	}
	if _, err := l.finish(); err != nil {
		return nil, err
	}
	t.Serial = t.version.Int("serial")
	text, _ := textfile.DecodeUnicode(data) // parseSections has decoded it
	t.Digest = fmt.Sprintf("%.16x", sha256.Sum256([]byte(strings.ReplaceAll(text, "\r\n", "\n"))))
	return t, nil
}

// CheckSucceeds returns an error unless t is the text in force, or has a higher serial. inForce may be nil.
func (t *SharedText) CheckSucceeds(inForce *SharedText) error {
	if inForce == nil || t.Digest == inForce.Digest || t.Serial > inForce.Serial {
		return nil
	}
	return t.version.Problem("serial", "", fmt.Sprintf("the file differs from the text in force, so its serial must be above %d", inForce.Serial))
}

// readVersion returns the only version section, or records a problem.
func (l *loader) readVersion(file string, sections []*section) (version *Entity) {
	var first *section
	for _, s := range sections {
		if s.name != versionType.Name {
			continue
		}
		if first != nil {
			l.addSyntaxErrors(file, &syntaxError{line: s.line, section: s.name, text: fmt.Sprintf("line %d already has this section", first.line)})
			continue
		}
		first, version = s, l.entityOf(file, versionType, s)
	}
	if first == nil {
		l.addSyntaxErrors(file, &syntaxError{text: "a shared file needs a section such as 'version { serial: 1 }', whose serial rises with each change"})
	}
	return version
}

// SharedConfiguration returns the sharedConfiguration section, or nil.
func (c *Config) SharedConfiguration() *Entity { return c.first("sharedConfiguration") }

// SharedSources returns the ids of the routers from which this one fetches the shared file.
func (c *Config) SharedSources() []string {
	if e := c.SharedConfiguration(); e != nil {
		return splitIDs(e.Str("from"))
	}
	return nil
}

// splitIDs splits a list of router ids or id patterns, and removes repeats.
func splitIDs(list string) []string {
	ids := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	slices.Sort(ids)
	return slices.Compact(ids)
}

// checkSharedConfiguration returns why the router cannot use its sharedConfiguration section e.
func checkSharedConfiguration(router, e *Entity) error {
	sources := splitIDs(e.Str("from"))
	switch {
	case (e.Str("file") == "") == (len(sources) == 0):
		return attrErrorf(e.Type, "", "set either file, to read the shared file, or from, to fetch it from other routers")
	case !router.IsGiven("id"):
		return attrErrorf(e.Type, "", "the router section needs an id, by which the shared file selects the router")
	case len(sources) > 0 && router.Str("mode") == "standalone":
		return attrErrorf(e.Type, "from", "a standalone router cannot reach other routers: use mode edge or interior, or set file instead")
	case slices.Contains(sources, router.Str("id")):
		return attrErrorf(e.Type, "from", "'%s' is this router: a source sets file instead", router.Str("id"))
	case strings.ContainsAny(e.Str("from"), "*/"):
		return attrErrorf(e.Type, "from", "give the ids of interior routers, not a pattern, path or URL")
	}
	return nil
}

// IsShared reports whether the entity is a section of the shared file.
func (e *Entity) IsShared() bool { return e.shared }

// An ownFile is what was read from a router's own file and its policyDir. A shared text is merged
// with that, because the files on disk may be half edited when the text arrives.
type ownFile struct {
	format        Format
	data          []byte
	vhosts        []*Entity
	vhostWarnings []Warning
}

// HasSameOwnFile reports whether two configurations come from one reading of the router's own file,
// so that they differ at most in their shared text.
func (c *Config) HasSameOwnFile(other *Config) bool { return c.own != nil && c.own == other.own }

// WithShared returns the router's own file merged with the sections of t that select the router. Any
// shared text of c is replaced. It reads no file. The results are like those of [Load].
func (c *Config) WithShared(t *SharedText) (*Config, error) { return c.merge(t, nil) }

// merge is WithShared, except that each broker in brokerTexts gets its sections from that text, or none for nil.
func (c *Config) merge(t *SharedText, brokerTexts map[string]*SharedText) (*Config, error) {
	l := &loader{config: &Config{Path: c.Path, Options: c.Options, Shared: t, brokerTexts: brokerTexts}}
	switch {
	case c.own == nil:
		return l.config, errors.New("a shared file can be merged only with the result of Load or Parse")
	case !c.Router().IsGiven("id"):
		return l.config, c.Router().Problem("id", "", "the router needs an id, by which the shared file selects it")
	}
	l.parse(c.Path, c.own.format, c.own.data)
	l.config.own = c.own
	l.config.Entities = append(l.config.Entities, c.own.vhosts...)
	l.config.Warnings = append(l.config.Warnings, c.own.vhostWarnings...)
	return l.finish()
}
