package management

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/config"
)

// A change is one section that differs between two configurations. before is nil if the section was added, and after is nil if it
// was removed.
type change struct {
	kind          *entityKind
	key           string // identity, or the pattern of an address
	before, after *config.Entity
}

// section returns the new section, or the old one if it was removed.
func (c *change) section() *config.Entity { return cmp.Or(c.after, c.before) }

func (c *change) String() string {
	switch {
	case c.before == nil:
		return c.key + " created"
	case c.after == nil:
		return c.key + " deleted"
	}
	return c.key + " changed"
}

// diffSections lists the changes that file makes to the sections of one type: first the removals, then the additions and
// modifications, each in file order. A section that an earlier reload could not apply counts as modified, and one that it could
// not remove is removed again. It also replaces masked secrets in file with those of the running entities.
func (a *Agent) diffSections(file *config.Config, k *entityKind, unapplied map[sectionID]bool) []change {
	was, is := keyedSections(a.currentConfig, k), keyedSections(file, k)
	before, after := byKey(was), byKey(is)
	if !k.hasObjects() {
		for _, s := range is {
			if e := a.entity(s.key); e != nil && e.kind == k {
				s.KeepSecrets(e.config)
			}
		}
	}
	referredWas, referredIs := referenceTargetsOf(a.currentConfig), referenceTargetsOf(file)
	var changes []change
	if !k.hasObjects() { // the removal of an object never fails, and objects are compared without a.mu
		for _, c := range a.entities.unremoved {
			if c.kind == k && after[c.key] == nil {
				changes = append(changes, c)
			}
		}
	}
	for _, s := range was {
		if after[s.key] == nil {
			changes = append(changes, change{k, s.key, s.Entity, nil})
		}
	}
	for _, s := range is {
		old := before[s.key]
		if old == nil && !k.hasObjects() {
			if e := a.entity(s.key); e != nil && e.kind == k { // the key of a queue can be the identity of another entity
				old = e.config // created by a request in the meantime, or a log module
			}
		}
		if old == nil || unapplied[sectionID{k, s.key}] || !sameWithReferences(old, referredWas, s.Entity, referredIs) {
			changes = append(changes, change{k, s.key, old, s.Entity})
		}
	}
	return changes
}

// A section is an entity from a file, with the key that identifies it across reloads.
type section struct {
	key string
	*config.Entity
}

// keyedSections lists the sections of a type in file order. Identical sections, such as two equal autoLinks, get distinct numbered
// keys.
func keyedSections(file *config.Config, k *entityKind) []section {
	var list []section
	times := map[string]int{}
	for _, e := range file.Of(k.Name) {
		key := sectionKey(e)
		if times[key]++; times[key] > 1 {
			key += fmt.Sprintf(" (%d)", times[key])
		}
		list = append(list, section{key, e})
	}
	return list
}

func byKey(list []section) map[string]*config.Entity {
	m := map[string]*config.Entity{}
	for _, s := range list {
		m[s.key] = s.Entity
	}
	return m
}

// sectionKey returns the key that identifies a section across reloads. An address is keyed by its normalized prefix or pattern.
// Other core objects are keyed by name or, if unnamed, by all their attributes. Everything else is keyed by identity.
func sectionKey(e *config.Entity) string {
	if e.Type.Name == "router.config.address" {
		return addressKey(e.Str("prefix"), e.Str("pattern"))
	}
	if !strings.HasPrefix(e.Type.Name, "router.config.") {
		identity, _ := config.Identity(e, nil)
		return identity
	}
	if name := e.Str("name"); name != "" {
		return e.Type.ShortName() + " " + name
	}
	key := e.Type.ShortName()
	for _, name := range slices.Sorted(maps.Keys(e.Given)) {
		key += fmt.Sprintf(" %s=%v", name, e.Attrs[name])
	}
	return key
}

// addressKey returns the section key of an address: its normalized prefix or, if it has none, its pattern.
func addressKey(prefix, pattern string) string {
	if prefix := address.Trim(prefix); prefix != "" {
		return "address prefix " + prefix
	}
	return "address pattern " + address.Trim(pattern)
}

func sameSettings(x, y *config.Entity) bool { return reflect.DeepEqual(x.Attrs, y.Attrs) }

// references maps the attributes that name another section to that section's type. The referring entity copies the settings when it
// is created (MG 7.3). sslProfile is not listed, because it is looked up for each connection.
var references = map[string]string{"saslPlugin": "authServicePlugin"}

// referenceTargets holds the sections of a file that other sections can refer to, by type and name.
type referenceTargets map[[2]string]*config.Entity

func referenceTargetsOf(file *config.Config) referenceTargets {
	r := referenceTargets{}
	for _, typeName := range references {
		for _, e := range file.Of(typeName) {
			r[[2]string{typeName, e.Str("name")}] = e
		}
	}
	return r
}

// sameWithReferences reports whether x and y, from two files, have the same settings, including those of the sections that they
// refer to.
func sameWithReferences(x *config.Entity, ofX referenceTargets, y *config.Entity, ofY referenceTargets) bool {
	if x == nil || y == nil {
		return x == y
	}
	if !sameSettings(x, y) {
		return false
	}
	for attribute, typeName := range references {
		if !x.Has(attribute) {
			continue
		}
		name := [2]string{typeName, x.Str(attribute)}
		if !sameWithReferences(ofX[name], ofX, ofY[name], ofY) {
			return false
		}
	}
	return true
}

// needRestart lists the settings that differ between the startup configuration and file, and that cannot change while the router
// runs.
func (a *Agent) needRestart(file *config.Config) []string {
	started := a.startupConfig
	var left []string
	for _, k := range a.kinds {
		t := k.EntityType
		before, after := started.Of(t.Name), file.Of(t.Name)
		if k.isReloadable() {
			continue
		}
		switch t.Name {
		case "router": // there is always exactly one
			for _, name := range attributeNames(t) {
				// A router without a configured id gets a new random one on each load.
				if name == "id" && !before[0].IsGiven(name) && !after[0].IsGiven(name) {
					continue
				}
				if name == "messageMemory" { // the server applies this one
					continue
				}
				if !reflect.DeepEqual(before[0].Attrs[name], after[0].Attrs[name]) {
					left = append(left, t.ShortName()+" "+name)
				}
			}
			continue
		}
		if !slices.EqualFunc(before, after, sameSettings) {
			left = append(left, t.ShortName())
		}
	}
	return left
}
