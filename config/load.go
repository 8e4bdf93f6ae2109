package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"qdrouter/internal/base/spelling"
	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
)

// Load reads and validates the configuration file at path and the files in its policyDir (CFG A25).
//
// The Config is never nil. On error it holds Path and the Warnings collected so far, which the caller should still log. The error
// text has one line for each problem, starting with its location. The error is a *FileError if the file is unreadable or empty, and
// otherwise a *LoadError.
func Load(path string) (*Config, error) { return LoadWith(path, Options{}) }

// LoadWith is like Load, with options.
func LoadWith(path string, options Options) (*Config, error) {
	l := &loader{config: &Config{Path: path, Options: options}}
	data, err := readFile(path)
	if err != nil {
		return l.config, err
	}
	l.parse(path, FormatOf(path), data)
	c := l.config
	entities, warnings := len(c.Entities), len(c.Warnings)
	l.loadPolicyDir()
	c.own.vhosts, c.own.vhostWarnings = slices.Clone(c.Entities[entities:]), slices.Clone(c.Warnings[warnings:])
	return l.finish()
}

// Parse checks the contents of a configuration file called name, like Load but
// without reading any other file.
func Parse(name string, format Format, data []byte) (*Config, error) {
	return ParseWith(name, format, data, Options{})
}

// ParseWith is like Parse, with options.
func ParseWith(name string, format Format, data []byte, options Options) (*Config, error) {
	l := &loader{config: &Config{Path: name, Options: options}}
	l.parse(name, format, data)
	return l.finish()
}

// FormatOf returns the format of the file of that name (CFG B1).
func FormatOf(path string) Format {
	switch strings.ToLower(filepath.Ext(path)) {
	case ".json":
		return FormatJSON
	case ".yaml", ".yml":
		return FormatYAML
	}
	return FormatConf
}

var errEmpty = errors.New("the file is empty")

func readFile(path string) ([]byte, error) {
	data, err := safefile.ReadArgument(path, safefile.Large)
	switch {
	case err != nil:
		if pathErr, ok := errors.AsType[*os.PathError](err); ok {
			err = pathErr.Err
		}
		if path == "" {
			path = "''"
		}
		return nil, &FileError{path, "Not found: Configuration file could not be opened", err}
	case len(data) == 0:
		return nil, &FileError{path, "Configuration: Configuration file was empty", errEmpty}
	}
	return data, nil
}

// A loader collects the entities, warnings and problems of one configuration file.
type loader struct {
	config   *Config
	problems []*Problem
}

// warn records warnings, located at the entity's section.
func (l *loader) warn(e *Entity, warnings ...Warning) {
	for _, w := range warnings {
		w.Place = fmt.Sprintf("%s:%d", e.File, e.Line)
		l.config.Warnings = append(l.config.Warnings, w)
	}
}

// A lineWarning is a warning about a line that is accepted anyway.
type lineWarning struct {
	line int
	text string
	kind WarningKind
}

func (l *loader) addLineWarnings(file string, remarks ...lineWarning) {
	for _, r := range remarks {
		l.warn(&Entity{File: file, Line: r.line}, agentWarning(r.kind, "%s", r.text))
	}
}

func (l *loader) addSyntaxErrors(file string, errs ...*syntaxError) {
	for _, e := range errs {
		l.problems = append(l.problems, &Problem{File: file, Line: e.line, Section: e.section, Attr: e.attr, Text: e.text, Plain: e.plain})
	}
}

// addProblems records each error that err joins as a problem of the entity. The lines map gives the line of each attribute.
func (l *loader) addProblems(e *Entity, lines map[string]int, err error) {
	if err == nil {
		return
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, err := range joined.Unwrap() {
			l.addProblems(e, lines, err)
		}
		return
	}
	p := &Problem{File: e.File, Line: e.Line, Section: e.Type.ShortName(), Text: err.Error()}
	if ae, ok := errors.AsType[*AttrError](err); ok {
		p.Attr, p.Kind, p.Text, p.Plain, p.Hint = ae.Attr, ae.Kind, ae.Msg, ae.Plain, ae.Hint
		if line := lines[ae.Attr]; line > 0 {
			p.Line = line
		}
	}
	l.problems = append(l.problems, p)
}

// finish returns the Config and, if there were problems, a *LoadError.
func (l *loader) finish() (*Config, error) {
	if len(l.problems) == 0 {
		l.config.implyPolicy()
		l.config.Unimplemented = unimplemented(l.config.Entities)
		return l.config, nil
	}
	slices.SortStableFunc(l.problems, func(a, b *Problem) int {
		return btoi(a.Kind != "") - btoi(b.Kind != "")
	})
	l.config.Entities = nil
	return l.config, &LoadError{Path: l.config.Path, Problems: l.problems}
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

// parseSections parses a file into sections. If complete is false, an error has been recorded and some sections may be missing.
func (l *loader) parseSections(file string, format Format, data []byte) (sections []*section, complete bool) {
	text, decodeErr := textfile.DecodeUnicode(data) // CFG B11a
	if e, ok := errors.AsType[*textfile.Error](decodeErr); ok {
		brief, _, _ := strings.Cut(e.Cause, ":")
		l.addSyntaxErrors(file, &syntaxError{line: e.Line, text: brief, plain: e.Advice()})
		return nil, false
	}
	if err := findPrivateKey(text, format); err != nil {
		l.addSyntaxErrors(file, err)
		return nil, false
	}
	complete = true
	var err *syntaxError
	switch format {
	case FormatJSON:
		sections, err = readJSON(text)
	case FormatYAML:
		sections, err = readYAML(text)
	default:
		r := readConf(text)
		l.addLineWarnings(file, r.warnings...)
		l.addSyntaxErrors(file, r.errors...)
		sections, complete = r.sections, !r.incomplete
	}
	if err != nil {
		l.addSyntaxErrors(file, err)
		complete = false // JSON and YAML parsing stops at the first error
	}
	return sections, complete
}

// translateSections replaces or refuses obsolete names.
func (l *loader) translateSections(file string, sections []*section) []*section {
	t := translate(sections)
	l.addLineWarnings(file, t.warnings...)
	l.addSyntaxErrors(file, t.errors...)
	return t.out
}

// readEntities parses a file and converts its sections to entities. An invalid section is recorded as a problem, and its type is
// marked in faulty so that later checks do not report the entity as missing.
func (l *loader) readEntities(file string, format Format, data []byte) (good []*Entity, faulty map[string]bool) {
	sections, complete := l.parseSections(file, format, data)
	lookup := l.config.Options.LookupEnv
	for _, s := range sections {
		l.addLineWarnings(file, findSlips(s, format, lookup != nil)...)
		if lookup != nil {
			l.addSyntaxErrors(file, expandSection(s, lookup)...)
		}
	}
	faulty = map[string]bool{}
	if !complete {
		for _, t := range types {
			faulty[t.Name] = true
		}
	}
	return l.toEntities(file, l.translateSections(file, sections), faulty), faulty
}

// toEntities returns the entities of the valid sections, and marks the types of the others in faulty.
func (l *loader) toEntities(file string, sections []*section, faulty map[string]bool) (good []*Entity) {
	for _, s := range sections {
		t := typeBySection(s.name)
		if t == nil {
			l.problems = append(l.problems, unknownSection(file, s))
		} else if e := l.entityOf(file, t, s); e == nil {
			faulty[t.Name] = true
		} else {
			good = append(good, e)
		}
	}
	return good
}

// entityOf converts a section of type t. If the section is invalid, it records the problems and returns nil.
func (l *loader) entityOf(file string, t *EntityType, s *section) *Entity {
	e, warnings, err := normalize(t, s.values())
	e.File, e.Line = file, s.line
	l.warn(e, warnings...)
	for _, a := range s.attrs {
		if known := t.Lookup(a.name); known != nil && e.IsGiven(known.Name) {
			e.Given[known.Name] = a.line
			e.setOrigin(known.Name, a.origin)
			if a.unexpanded != nil {
				e.unexpanded = map[string]any{known.Name: a.unexpanded}
			}
		}
	}
	if a := s.get("type"); a != nil {
		err = errors.Join(err, unknownAttribute(t, "type"))
	}
	if err == nil && s.broken == nil {
		return e
	}
	lines := map[string]int{} // keyed by the names as written
	for _, a := range s.attrs {
		lines[a.name] = a.line
	}
	l.addProblems(e, lines, withoutMissing(err, s.broken))
	return nil
}

// withoutMissing removes from err the "missing attribute" errors for attributes that are present but could not be parsed.
func withoutMissing(err error, broken map[string]bool) error {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return err
	}
	return errors.Join(slices.DeleteFunc(slices.Clone(joined.Unwrap()), func(err error) bool {
		var ae *AttrError
		return errors.As(err, &ae) && ae.missing && broken[ae.Attr]
	})...)
}

func unknownSection(file string, s *section) *Problem {
	p := &Problem{File: file, Line: s.line, Section: s.name}
	if t := TypeByName(s.name); t != nil {
		p.Text = fmt.Sprintf("Entity type '%s' cannot be configured in a file", t.LongName)
		p.Plain = "this entity type cannot be configured in a file"
		return p
	}
	p.Text = fmt.Sprintf("No such entity type '%s'", LongName(s.name)) // CFG B17
	p.Plain = "unknown section"
	if s.name == versionType.Name || isRosterSection(s) {
		p.Plain += "; if this is a shared file, check it with: qdrouterd --check -c ROUTER.conf --shared FILE"
	}
	var known []string
	for _, t := range types {
		if t.Section {
			known = append(known, t.ShortName())
		}
	}
	p.Hint = spelling.Closest(s.name, known)
	return p
}

// addDefaultEntities adds the router and policy entities if they are absent (CFG B26), unless the file has an invalid one. A router
// without an id gets a random id.
func addDefaultEntities(entities []*Entity, faulty map[string]bool) []*Entity {
	for _, name := range []string{"router", "policy"} {
		i := slices.IndexFunc(entities, func(e *Entity) bool { return e.Type.Name == name })
		if i < 0 && !faulty[name] {
			i = len(entities)
			e, _, _ := Normalize(TypeByName(name), nil)
			entities = append(entities, e)
		}
		if i >= 0 && name == "router" && entities[i].Str("id") == "" {
			entities[i].Attrs["id"] = randomRouterID(entities[i].Str("mode"))
		}
	}
	return entities
}

func (l *loader) parse(file string, format Format, data []byte) {
	l.config.own = &ownFile{format: format, data: data}
	entities, faulty := l.readEntities(file, format, data)
	entities = l.addRosterEntities(addDefaultEntities(entities, faulty), faulty)
	if l.config.Shared != nil {
		entities = l.mergeShared(entities, faulty)
	} else if slices.ContainsFunc(entities, func(e *Entity) bool { return e.Type.Name == "sharedConfiguration" }) {
		entities = withoutAwaitingSubscriptions(entities)
	}
	entities = l.assignBrokers(entities, faulty)
	l.checkClusters(entities, faulty)
	entities = l.addClusterNetworks(entities)
	l.checkAcrossEntities(entities, faulty)
	for _, e := range entities {
		switch {
		case e.Type.Name == "console": // CFG D7
			l.warn(e, agentWarning(Deprecation, "Console entity is deprecated: Use http:yes on listener entity instead"))
		case e.Type.Name == "authServicePlugin" && e.Has("authService") && e.Str("host") == "":
			l.warn(e, Warning{Module: "CONN_MGR", Level: "warning", Kind: Deprecation,
				Text: "Attribute authService of entity authServicePlugin has been deprecated. Use host and port instead."})
		}
	}
	addressing, vhosts := newAddressingChecker(), newVhostsFor(entities)
	for _, e := range entities {
		if e.Type.Name == "vhost" {
			l.addVhost(vhosts, e)
		}
		if l.keepAddressing(addressing, e) {
			l.config.Entities = append(l.config.Entities, e)
		}
	}
	l.config.Warnings = append(l.config.Warnings, addressing.warnings...)
}

// keepAddressing is [addressingChecker.keep], except that an invalid shared section is a problem.
// Only a router's own file must start with such a section, as it does in 1.19.
func (l *loader) keepAddressing(c *addressingChecker, e *Entity) bool {
	before := len(c.warnings)
	kept := c.keep(e)
	if e.shared && !kept {
		l.problems = append(l.problems, skippedAsProblem(e, c.skipped))
		c.warnings = c.warnings[:before]
	}
	return kept
}

// newVhostsFor returns an empty Vhosts that matches patterns if the policy among entities enables them.
func newVhostsFor(entities []*Entity) *Vhosts {
	return NewVhosts(slices.ContainsFunc(entities, func(e *Entity) bool { return e.Type.Name == "policy" && e.Bool("enableVhostNamePatterns") }))
}

// addVhost validates a vhost and adds it to vhosts.
func (l *loader) addVhost(vhosts *Vhosts, e *Entity) {
	warnings, err := CheckVhost(e)
	l.warn(e, warnings...)
	if err == nil {
		err = vhosts.Add(e)
	}
	if err == nil && e.shared {
		l.addProblems(e, e.Given, checkSharedVhost(e))
	}
	if err != nil {
		l.addProblems(e, nil, &AttrError{Type: e.Type, Kind: "PolicyError", Msg: err.Error()})
	}
}

// checkAcrossEntities checks the rules that span entities (CFG B26 to B28) and the references that 1.19 requires to exist. It skips
// references to faulty types, whose entities may be missing.
func (l *loader) checkAcrossEntities(entities []*Entity, faulty map[string]bool) {
	names := NewNames()
	var router *Entity
	have := map[string]bool{} // by type and name
	for _, e := range entities {
		l.addProblems(e, e.Given, errors.Join(names.checkUnique(e)...))
		names.Add(e)
		if router == nil && e.Type.Name == "router" {
			router = e
		}
		have[e.Type.Name+"/"+e.Str("name")] = true
	}
	for _, e := range entities {
		if router != nil {
			l.addProblems(e, e.Given, errors.Join(checkRole(router, e)...))
		}
		switch e.Type.Name {
		case "listener":
			if name := e.Str("saslPlugin"); name != "" && !have["authServicePlugin/"+name] && !faulty["authServicePlugin"] {
				l.addProblems(e, e.Given, &AttrError{Type: e.Type, Attr: "saslPlugin", Kind: "CError",
					Msg: "Run Time: Cannot find sasl plugin " + name})
			}
			if name := e.Str("tokenIssuer"); name != "" && !have["tokenIssuer/"+name] && !faulty["tokenIssuer"] {
				l.addProblems(e, e.Given, attrErrorf(e.Type, "tokenIssuer", "Cannot find tokenIssuer '%s'", name))
			}
		case "sslProfile":
			l.addProblems(e, e.Given, checkRevocationLists(e, entities))
		case "sharedConfiguration":
			if router != nil && !e.ofRoster {
				l.addProblems(e, e.Given, checkSharedConfiguration(router, e))
			}
		case "authServicePlugin", "tracing", "tokenIssuer":
			if name := e.Str("sslProfile"); name != "" && !have["sslProfile/"+name] && !faulty["sslProfile"] {
				l.addProblems(e, e.Given, attrErrorf(e.Type, "sslProfile", "Cannot find sslProfile '%s'", name)) // CFG 6
			}
		}
	}
}

// loadPolicyDir adds the vhosts from the JSON files in policyDir. Other sections in those files are validated and then ignored (CFG
// B13).
func (l *loader) loadPolicyDir() {
	policy := l.config.Policy()
	if policy == nil || policy.Str("policyDir") == "" {
		return
	}
	dir := policy.Str("policyDir")
	files, err := os.ReadDir(dir)
	if err != nil {
		l.addProblems(policy, policy.Given, &AttrError{Type: policy.Type, Attr: "policyDir", Kind: "FileNotFoundError", Msg: err.Error()})
		return
	}
	vhosts, names := newVhostsFor(l.config.Entities), NewNames()
	for _, e := range l.config.Entities {
		if e.Type.Name == "vhost" {
			_ = vhosts.Add(e) // already validated
		}
		names.Add(e)
	}
	for _, f := range files {
		path := filepath.Join(dir, f.Name())
		if format := FormatOf(path); format != FormatJSON {
			// The directory may also hold certificates, notes and the configuration itself.
			if (format == FormatYAML || strings.EqualFold(filepath.Ext(path), ".conf")) && f.Name() != filepath.Base(l.config.Path) {
				l.warn(policy, Warning{Module: "POLICY", Level: "warning", Text: fmt.Sprintf("%s is skipped: only .json files in policyDir are read", path)})
			}
			continue
		}
		data, err := safefile.Read(path, safefile.Large)
		if err != nil {
			l.addProblems(policy, policy.Given, &AttrError{Type: policy.Type, Attr: "policyDir", Msg: err.Error()})
			continue
		}
		entities, _ := l.readEntities(path, FormatJSON, data)
		for _, e := range entities {
			if e.Type.Name != "vhost" {
				continue
			}
			l.addProblems(e, e.Given, errors.Join(names.checkUnique(e)...))
			names.Add(e)
			l.addVhost(vhosts, e)
			l.config.Entities = append(l.config.Entities, e)
		}
	}
}
