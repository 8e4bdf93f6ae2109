package security

import (
	"cmp"
	"crypto/x509"
	"encoding/json"
	"fmt"

	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
	"qdrouter/security/certs"
	"qdrouter/security/routerkey"
)

// User returns the user name that SASL EXTERNAL gives to a client with certificate c (CFG S13 to S16). unknown is an invalid letter
// in the profile's uidFormat, or 0.
func (p *Profile) User(c *x509.Certificate) (user string, unknown rune) {
	if p.HasKey() {
		return routerkey.Fingerprint(c), 0
	}
	if p.format != "" {
		user, unknown = p.format.User(c)
	}
	if user == "" {
		return certs.DistinguishedName(c.RawSubject), unknown
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nameMapping.load()
	return cmp.Or(p.nameMapping.value[user], user), 0
}

// ReadNames reads a uidNameMappingFile (CFG S16).
func ReadNames(path string) (names map[string]string, err error) {
	data, err := safefile.Read(path, safefile.Small)
	if err != nil {
		return nil, err
	}
	text, err := textfile.Decode(data)
	if err == nil {
		err = json.Unmarshal([]byte(text), &names)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return names, nil
}
