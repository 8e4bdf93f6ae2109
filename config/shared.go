package config

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode"

	"qdrouter/internal/files/textfile"
)

// MaxSharedSize is the size limit of a shared file, in bytes. A roster of 10,000 sites takes a quarter of it.
const MaxSharedSize = 4 << 20

// MaxSerial is the highest serial that a hub gives to a text. It leaves room above any date or time.
const MaxSerial = 1e15

// A SharedText is one version of the network's shared file (CFG 2.8). It is immutable.
type SharedText struct {
	Name   string // the file's name, which selects the format and locates errors
	Data   []byte
	Serial int64
	Digest string // a hash of Data that is equal for texts that differ at most in encoding and line ends

	// Retired lists the sites whose retirement an operator has confirmed, oldest first.
	Retired []Retirement

	version *Entity // nil if a hub has numbered the text

	parse sync.Once
	body  *sharedBody
}

// A Retirement is the consent to delete what forEach had made for a site, with its messages, and to forget
// the site's broker. It is stored and sent with the shared text.
type Retirement struct {
	Site  string   `json:"site"`
	Names []string `json:"names,omitempty"` // of queues, topics and subscriptions
	// Base is the serial of the text against which the operator has seen the plan. What a later text has defined under
	// one of the names is not part of the consent.
	Base int64 `json:"base"`
}

// RetiredNames returns the names that t lets a store delete with their messages, if the last text that the store
// has had is the one with this serial.
func (t *SharedText) RetiredNames(stored int64) map[string]bool {
	names := map[string]bool{}
	for _, r := range t.Retired {
		for _, name := range r.Names {
			if stored <= r.Base {
				names[name] = true
			}
		}
	}
	return names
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
	return ParseNumbered(name, data, 0, nil)
}

// ParseNumbered is ParseShared for a text that may lack a version section, because a hub has given it this serial.
func ParseNumbered(name string, data []byte, serial int64, retired []Retirement) (*SharedText, error) {
	l := &loader{config: &Config{Path: name}}
	t := &SharedText{Name: name, Data: data, Serial: serial, Retired: retired}
	var sections []*section
	complete := false
	if len(data) > MaxSharedSize {
		l.addSyntaxErrors(name, &syntaxError{text: fmt.Sprintf("the file has %d bytes, and a shared file may have at most %d", len(data), MaxSharedSize)})
	} else if sections, complete = l.parseSections(name, FormatOf(name), data); complete {
		t.version = l.readVersion(name, sections, serial == 0)
	}
	if _, err := l.finish(); err != nil {
		return nil, err
	}
	if t.version != nil {
		t.Serial = t.version.Int("serial")
	}
	t.parse.Do(func() { t.body = l.readBody(name, sections) })
	t.Digest = DigestOf(data)
	return t, nil
}

// DigestOf returns the [SharedText.Digest] of a valid file.
func DigestOf(data []byte) string {
	text, _ := textfile.DecodeUnicode(data)
	return fmt.Sprintf("%.16x", sha256.Sum256([]byte(strings.ReplaceAll(text, "\r\n", "\n"))))
}

// ReadSharedForCheck is ReadShared, except that a file with a roster needs no version section, because
// qdmanage apply would number it.
func ReadSharedForCheck(path string) (*SharedText, error) {
	data, err := readFile(path)
	if err != nil {
		return nil, err
	}
	if t, err := ParseNumbered(path, data, 1, nil); err != nil || t.Roster() != nil {
		return t, err
	}
	return ParseShared(path, data)
}

// Reparsed returns the parsed form of a text from a store.
func (t *SharedText) Reparsed() (*SharedText, error) {
	return ParseNumbered(t.Name, t.Data, t.Serial, t.Retired)
}

// HasVersion reports whether a parsed text has a version section. Otherwise a hub has numbered it.
func (t *SharedText) HasVersion() bool { return t.version != nil }

// Renumbered returns a text without a version section under another serial, and with other retirements.
func (t *SharedText) Renumbered(serial int64, retired []Retirement) *SharedText {
	next := &SharedText{Name: t.Name, Data: t.Data, Serial: serial, Digest: t.Digest, Retired: retired}
	next.parse.Do(func() { next.body = t.parsed() })
	return next
}

// CheckSucceeds returns an error unless t is the text in force, or has a higher serial. inForce may be nil.
func (t *SharedText) CheckSucceeds(inForce *SharedText) error {
	if inForce == nil || t.Digest == inForce.Digest || t.Serial > inForce.Serial {
		return nil
	}
	return t.version.Problem("serial", "", fmt.Sprintf("the file differs from the text in force, so its serial must be above %d", inForce.Serial))
}

// readVersion returns the only version section, or nil. It records a problem if a required one is missing.
func (l *loader) readVersion(file string, sections []*section, isRequired bool) (version *Entity) {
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
	if first == nil && isRequired {
		l.addSyntaxErrors(file, &syntaxError{text: "a shared file needs a section such as 'version { serial: 1 }', whose serial rises with each change"})
	}
	return version
}

// SharedConfiguration returns the sharedConfiguration section, or nil.
func (c *Config) SharedConfiguration() *Entity { return c.first("sharedConfiguration") }

// Follows reports whether the router gets the shared file through the network, and keeps a copy.
func (c *Config) Follows() bool {
	e := c.SharedConfiguration()
	return e != nil && e.Str("file") == ""
}

// SharedSources returns the ids in the attribute from of the sharedConfiguration section.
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
	l := &loader{config: &Config{Path: c.Path, Options: c.Options, Shared: t, brokerTexts: brokerTexts, provenHubs: c.provenHubs}}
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
