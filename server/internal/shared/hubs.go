package shared

import (
	"encoding/json"
	"errors"
	"slices"

	"qdrouter/internal/files/format"
)

// Hubs has addresses of hubs, and fingerprints of their keys.
type Hubs struct {
	Addresses []string `json:"addresses"`
	Keys      []string `json:"keys"`
}

// Equal reports whether both have the same lists.
func (h Hubs) Equal(o Hubs) bool {
	return slices.Equal(h.Addresses, o.Addresses) && slices.Equal(h.Keys, o.Keys)
}

// ProvenHubs are the addresses and keys that a site keeps using beside those of its shared text, until a listed one
// has worked (CFG B50). A wrong hubs section therefore cannot cut a site off from its correction.
type ProvenHubs struct {
	Hubs
	// Joined has the values in the site's own file when it was given them.
	Joined Hubs `json:"joined"`
	// JoinedAt is the attribute of that name at that time, which each qdrouterd --join changes.
	JoinedAt string `json:"joinedAt,omitempty"`
}

// For returns the proven hubs of a site whose own file has these values. New values replace all that was proven.
func (p ProvenHubs) For(joined Hubs, joinedAt string) ProvenHubs {
	if !p.Joined.Equal(joined) || p.JoinedAt != joinedAt {
		return ProvenHubs{joined, joined, joinedAt}
	}
	return p
}

// After returns the proven hubs of a site whose text lists some, and whose open connections have worked with others.
// Addresses and keys are proven separately, so that a wrong address does not keep a stolen key in use.
func (p ProvenHubs) After(listed, worked Hubs) ProvenHubs {
	prove := func(proven, listed, worked []string) []string {
		if slices.ContainsFunc(worked, func(item string) bool { return slices.Contains(listed, item) }) {
			return listed
		}
		return proven
	}
	p.Addresses, p.Keys = prove(p.Addresses, listed.Addresses, worked.Addresses), prove(p.Keys, listed.Keys, worked.Keys)
	return p
}

const provenHubsVersion = 1

type provenHubsFile struct {
	Format uint64 `json:"format"`
	ProvenHubs
}

// Encode returns the content of the file in which a site keeps p.
func (p ProvenHubs) Encode() []byte {
	content, _ := json.Marshal(provenHubsFile{provenHubsVersion, p}) // strings only
	return append(content, '\n')
}

// DecodeProvenHubs is the inverse of [ProvenHubs.Encode].
func DecodeProvenHubs(content []byte) (ProvenHubs, error) {
	var f provenHubsFile
	err := json.Unmarshal(content, &f)
	if newer := format.Check("it", f.Format, provenHubsVersion); newer != nil {
		return ProvenHubs{}, newer
	}
	if err != nil || f.Format == 0 || len(f.Addresses) == 0 {
		return ProvenHubs{}, errors.New("it is damaged")
	}
	return f.ProvenHubs, nil
}
