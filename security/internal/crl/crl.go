// Package crl reads certificate revocation lists (RFC 5280 §5), and decides which of them are in
// force when their file changes (SEC 2.9).
//
// The revocations of a validly signed file always apply, and only a newer list of the same CA ends a
// revocation. A file that is damaged, cut short or replaced by an older copy therefore admits no peer
// that was revoked.
package crl

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A Set holds the lists that are in force. It is immutable, and the zero value has none.
type Set struct {
	current []*list // the lists of the latest valid file
	kept    []*list // lists of earlier files that no current list replaces
	cas     []*x509.Certificate
}

// A list holds the serial numbers, scope and version of a revocation list whose signature is valid.
type list struct {
	ca             *x509.Certificate
	scope          string // the issuing distribution point, by which a CA may divide its list
	number         *big.Int
	issued, nextAt time.Time
	serials        map[string]struct{}
}

var (
	oidDelta = asn1.ObjectIdentifier{2, 5, 29, 27}
	oidScope = asn1.ObjectIdentifier{2, 5, 29, 28}
)

// Update returns the set that results from a file with PEM or DER lists. Each must be signed by one
// of cas, because only the signature shows that no serial number is damaged.
func (s Set) Update(file []byte, cas []*x509.Certificate) (Set, error) {
	encoded, err := split(file)
	if err != nil {
		return s, err
	}
	var read []*list
	for i, der := range encoded {
		l, err := parse(der, cas)
		if err != nil {
			return s, fmt.Errorf("list %d: %w", i+1, err)
		}
		read = append(read, l)
	}
	next := Set{cas: cas}
	for _, l := range read {
		if !slices.ContainsFunc(read, func(o *list) bool { return o.replaces(l) && !l.replaces(o) }) {
			next.current = append(next.current, l)
		}
	}
	for _, old := range s.inForce() {
		if !slices.ContainsFunc(read, func(l *list) bool { return l.replaces(old) }) {
			next.kept = append(next.kept, old)
		}
	}
	return next, nil
}

func (s Set) inForce() []*list { return slices.Concat(s.current, s.kept) }

var cutHeader = regexp.MustCompile(`(?m)^-`)

// split returns the DER encodings of the lists in a file.
func split(file []byte) (all [][]byte, err error) {
	if begins := bytes.Count(file, []byte("-----BEGIN")); begins > 0 {
		block, rest := pem.Decode(bytes.ReplaceAll(file, []byte("\uFEFF"), nil)) // each joined file may have a byte order mark
		for ; block != nil; block, rest = pem.Decode(rest) {
			if block.Type != "X509 CRL" {
				return nil, fmt.Errorf("it has a PEM block of type %.40q, instead of X509 CRL", block.Type)
			}
			all = append(all, block.Bytes)
		}
		// pem.Decode skips a damaged block. Text may follow the last block, but not the start of another.
		if len(all) != begins || len(all) != bytes.Count(file, []byte("-----END")) || cutHeader.Match(rest) {
			return nil, errors.New("a PEM block is damaged or incomplete")
		}
		return all, nil
	}
	for len(file) > 0 {
		var one asn1.RawValue
		if file, err = asn1.Unmarshal(file, &one); err != nil {
			return nil, errors.New("it is neither PEM nor complete DER")
		}
		all = append(all, one.FullBytes)
	}
	if len(all) == 0 {
		return nil, errors.New("it is empty")
	}
	return all, nil
}

func parse(der []byte, cas []*x509.Certificate) (*list, error) {
	parsed, err := x509.ParseRevocationList(der)
	if err != nil {
		return nil, fmt.Errorf("it is not a revocation list of version 2 (%w): set crlnumber in the OpenSSL configuration", err)
	}
	i := slices.IndexFunc(cas, func(ca *x509.Certificate) bool {
		return isSameName(ca.Subject, parsed.Issuer) && ca.CheckSignature(parsed.SignatureAlgorithm, parsed.RawTBSRevocationList, parsed.Signature) == nil
	})
	if i < 0 {
		return nil, fmt.Errorf("no certificate in caCertFile has signed it: it is damaged, or caCertFile lacks %.200s", parsed.Issuer)
	}
	if extension(parsed.Extensions, oidDelta) != nil {
		return nil, errors.New("it is a delta list: use the complete one")
	}
	l := &list{ca: cas[i], scope: string(extension(parsed.Extensions, oidScope)), number: parsed.Number, issued: parsed.ThisUpdate, nextAt: parsed.NextUpdate}
	l.serials = make(map[string]struct{}, len(parsed.RevokedCertificateEntries))
	for _, e := range parsed.RevokedCertificateEntries {
		l.serials[e.SerialNumber.Text(16)] = struct{}{}
	}
	return l, nil
}

// isSameName compares decoded names, because tools choose different string types for one name (RFC 5280 §7.1).
func isSameName(a, b pkix.Name) bool { return strings.EqualFold(a.String(), b.String()) }

func extension(all []pkix.Extension, id asn1.ObjectIdentifier) []byte {
	for _, e := range all {
		if e.Id.Equal(id) {
			return e.Value
		}
	}
	return nil
}

// sharesScope reports whether two lists are versions of each other.
func (l *list) sharesScope(o *list) bool { return l.scope == o.scope && isSameCA(l.ca, o.ca) }

// isSameCA also holds for a CA's renewed certificate.
func isSameCA(a, b *x509.Certificate) bool {
	return bytes.Equal(a.RawSubject, b.RawSubject) && bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo)
}

// replaces reports whether l is the same version of a list as o, or a newer one. Both the number and
// the date must say so, because a CA's numbering may be reset.
func (l *list) replaces(o *list) bool {
	hasLowerNumber := l.number != nil && o.number != nil && l.number.Cmp(o.number) < 0
	return l.sharesScope(o) && !hasLowerNumber && !l.issued.Before(o.issued)
}

// version describes the list's number and date for an operator.
func (l *list) version() string {
	date := l.issued.UTC().Format(time.DateTime) + " UTC"
	if l.number == nil {
		return date
	}
	return fmt.Sprintf("number %v of %s", l.number, date)
}

// Revoked returns a revoked certificate among those that a peer has presented and the CAs above
// them, or nil.
func (s Set) Revoked(presented []*x509.Certificate) *x509.Certificate {
	// Names suffice to clear nearly every peer, without the cost of checking signatures.
	if s.firstRevoked(presented, func(_, _ *x509.Certificate) bool { return true }) == nil {
		return nil
	}
	return s.firstRevoked(presented, func(ca, c *x509.Certificate) bool {
		return ca.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
	})
}

// firstRevoked walks up from the presented certificates. hasSigned tells CAs with the same name apart.
//
// The list of a CA in caCertFile applies by name, because a CA's new key may revoke the certificates
// of its former key. The list of a removed CA does not, because its successor may reuse serial numbers.
func (s Set) firstRevoked(presented []*x509.Certificate, hasSigned func(ca, c *x509.Certificate) bool) *x509.Certificate {
	chain, lists := slices.Clone(presented), s.inForce()
	for i := 0; i < len(chain); i++ {
		c := chain[i]
		serial := c.SerialNumber.Text(16)
		for _, l := range lists {
			if _, listed := l.serials[serial]; listed && bytes.Equal(l.ca.RawSubject, c.RawIssuer) && (s.hasCA(l.ca) || hasSigned(l.ca, c)) {
				return c
			}
		}
		for _, ca := range s.cas { // a peer need not present an intermediate CA that is in caCertFile
			if bytes.Equal(ca.RawSubject, c.RawIssuer) && !slices.Contains(chain, ca) && hasSigned(ca, c) {
				chain = append(chain, ca)
			}
		}
	}
	return nil
}

func (s Set) hasCA(ca *x509.Certificate) bool {
	return slices.ContainsFunc(s.cas, func(c *x509.Certificate) bool { return isSameCA(c, ca) })
}

// Outdated describes the lists that an operator must replace. It omits those of former CAs.
func (s Set) Outdated(now time.Time) (reasons []string) {
	for _, l := range s.inForce() {
		switch {
		case !s.hasCA(l.ca):
		case slices.Contains(s.kept, l):
			reason := fmt.Sprintf("the file lacks the latest list of %.200s (%s), which stays in force until the router restarts", l.ca.Subject, l.version())
			if i := slices.IndexFunc(s.current, l.sharesScope); i >= 0 {
				reason += fmt.Sprintf(", together with the file's list (%s)", s.current[i].version())
			}
			reasons = append(reasons, reason)
		case !l.nextAt.IsZero() && now.After(l.nextAt):
			reasons = append(reasons, fmt.Sprintf("the list of %.200s has been outdated since %s UTC, so it may lack later revocations",
				l.ca.Subject, l.nextAt.UTC().Format(time.DateTime)))
		}
	}
	return reasons
}
