package certs

import (
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"strings"
)

// A UIDFormat is the uidFormat of an sslProfile, which builds a user name from a client certificate. Each letter selects an
// attribute of the subject, and each digit a fingerprint of the certificate (CFG S14).
type UIDFormat string

// subjectAttributes maps the letters of a UIDFormat to attribute types.
var subjectAttributes = map[rune]asn1.ObjectIdentifier{
	'c': oidCountry, 's': oidProvince, 'l': oidLocality, 'o': oidOrganization, 'u': oidOrganizationalUnit, 'n': oidCommonName,
}

// User returns the user name for a certificate. It joins the first value of each selected attribute, unescaped, and omits absent
// attributes (SEC 3.4). unknown is an invalid letter of f, or 0. The name is "" if no component is present or a letter is invalid
// (CFG S15).
func (f UIDFormat) User(c *x509.Certificate) (user string, unknown rune) {
	var parts []string
	for _, letter := range f {
		switch letter {
		case '1':
			sum := sha1.Sum(c.Raw)
			parts = append(parts, hex.EncodeToString(sum[:]))
		case '2':
			sum := sha256.Sum256(c.Raw)
			parts = append(parts, hex.EncodeToString(sum[:]))
		case '5':
			sum := sha512.Sum512(c.Raw)
			parts = append(parts, hex.EncodeToString(sum[:]))
		default:
			oid := subjectAttributes[letter]
			if oid == nil {
				return "", letter
			}
			if found := subjectValues(c.RawSubject, oid); len(found) > 0 {
				parts = append(parts, found[0])
			}
		}
	}
	return strings.Join(parts, ";"), 0
}
