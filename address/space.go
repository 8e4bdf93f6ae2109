package address

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// Temporary is the prefix of the address of a dynamic target. Unlike the address of a dynamic source, it names no router (RT E34).
const Temporary = "_$temp."

// A Space is the prefix that a tenant's addresses have outside the tenant: its name and a slash. It is empty for a connection
// without a tenant (CFG U1).
type Space string

// maxTenantName limits the name of a tenant, which is part of each of its keys. A host name fits.
const maxTenantName = 255

// NewSpace returns the space of the named tenant, or the empty space for "" (CFG U2). It refuses a name that would make other
// routers misread the tenant's addresses.
func NewSpace(name string) (Space, error) {
	s := Space(name + "/")
	switch {
	case name == "":
		return "", nil
	case len(name) > maxTenantName:
		return "", fmt.Errorf("the tenant name is too long: it has %d characters, and the limit is %d", len(name), maxTenantName)
	case !utf8.ValidString(name):
		return "", fmt.Errorf("the tenant name %q is not valid UTF-8", name)
	case IsGlobal(string(s)) || Plain(string(s)+"x") != string(s)+"x":
		return "", fmt.Errorf("%q cannot be the name of a tenant: as an address prefix it is reserved or would be rewritten", name)
	}
	return s, nil
}

// Qualify returns the network-wide form of a name that a client of the tenant uses. The empty name, generated addresses and those of a
// particular router are the same in all spaces (CFG U3).
func (s Space) Qualify(name Name) Name {
	if name.IsZero() {
		return name
	}
	return Name{s.Full(name.text)}
}

// Parse is [Parse] for a client of the tenant, and also returns the network-wide form. The limits apply to both.
func (s Space) Parse(written string) (name, full Name, err error) {
	name, err = Parse(written)
	if full = s.Qualify(name); err == nil && s != "" {
		err = CheckSize(full.text)
	}
	return name, full, err
}

// Full is [Space.Qualify] for the result of [Plain].
func (s Space) Full(plain string) string {
	if s == "" || IsGlobal(plain) {
		return plain
	}
	return string(s) + plain
}

// IsGlobal reports whether the text of a [Name] is the same in all spaces.
func IsGlobal(plain string) bool {
	if plain == "" || plain[0] != '_' {
		return false
	}
	for _, prefix := range [...]string{"_local/", "_topo/", "_edge/", Temporary} {
		if strings.HasPrefix(plain, prefix) {
			return true
		}
	}
	return false
}
