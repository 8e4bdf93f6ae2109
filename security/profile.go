package security

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"qdrouter/internal/safefile"
	"qdrouter/security/certs"
)

// ProfileSettings are the attributes of an sslProfile (CFG 4).
type ProfileSettings struct {
	Ciphers, Protocols                   string
	CACertFile, CertFile, PrivateKeyFile string
	Password                             func() (string, error) // of the private key; asked when that is read
	PasswordFile                         string                 // whose change may change it; "" for none
	UIDFormat, UIDNameMappingFile        string
}

// A Profile gives the TLS settings of each new connection, by what its files hold then. It may be used by many
// goroutines.
type Profile struct {
	versions []uint16 // allowed, lowest first
	suites   []uint16 // nil for Go's own choice
	err      error    // why neither can be: a *SetupError
	format   certs.UIDFormat
	unused   []string // words of the cipher string that mean nothing

	mu     sync.Mutex // guards what follows
	pair   source[tls.Certificate]
	trust  source[[]*x509.Certificate]
	names  source[map[string]string]
	server [2]*tls.Config // made of those: without and with a client certificate; nil when it is to be made anew
}

// A SetupError says which part of a profile is of no use, in the words that are looked for in logs (SEC 1.9).
type SetupError struct {
	Part string
	Attr string // of the profile, for who has to change it
	Err  error
}

func (e *SetupError) Error() string { return e.What() + ": " + e.Err.Error() }

// What is the error without its reason.
func (e *SetupError) What() string { return "SSL " + e.Part + " configuration failed" }

// Unwrap gives the reason.
func (e *SetupError) Unwrap() error { return e.Err }

const (
	partCA          = "CA"
	partCertificate = "local certificate"
	partCiphers     = "cipher"
	partProfile     = "profile"
)

// NewProfile makes a profile. What is wrong with it or its files spoils connections, and is their error.
func NewProfile(s ProfileSettings) *Profile {
	p := &Profile{format: certs.UIDFormat(s.UIDFormat)}
	var err error
	if p.versions, err = parseProtocols(s.Protocols); err != nil {
		p.err = &SetupError{partCiphers, "protocols", err}
	} else if s.Ciphers != "" {
		if p.suites, p.unused, err = parseCiphers(s.Ciphers); err == nil && len(p.suites) == 0 {
			// Of TLS up to 1.2 nothing is left (SEC 1.4).
			p.versions = slices.DeleteFunc(p.versions, func(v uint16) bool { return v < tls.VersionTLS13 })
			if len(p.versions) == 0 {
				err = fmt.Errorf("cannot set ciphers: this version has none of %.200q", s.Ciphers)
			}
		}
		if err != nil {
			p.err = &SetupError{partCiphers, "ciphers", err}
		}
	}
	if s.CertFile != "" {
		p.pair.files = slices.DeleteFunc([]string{s.CertFile, s.PrivateKeyFile, s.PasswordFile}, func(f string) bool { return f == "" })
		p.pair.make = func() (tls.Certificate, error) { return loadPair(s) }
	}
	if s.CACertFile != "" {
		p.trust.files = []string{s.CACertFile}
		p.trust.make = func() ([]*x509.Certificate, error) { return loadAuthorities(s.CACertFile) }
	}
	if s.UIDNameMappingFile != "" {
		p.names.files = []string{s.UIDNameMappingFile}
		p.names.make = func() (map[string]string, error) { return ReadNames(s.UIDNameMappingFile) }
	}
	return p
}

// NoProfile stands in for a profile that is named and not there.
func NoProfile(name string) *Profile {
	return &Profile{err: &SetupError{partProfile, "name", fmt.Errorf("there is no sslProfile %s", name)}}
}

func loadPair(s ProfileSettings) (tls.Certificate, error) {
	password, err := s.Password()
	if err != nil {
		return tls.Certificate{}, &passwordError{err}
	}
	return certs.LoadRegularPair(s.CertFile, s.PrivateKeyFile, password)
}

// A passwordError is why there is no password for the key.
type passwordError struct{ error }

// pairError says what is wrong with the certificate and its key.
func (p *Profile) pairError() error {
	attr := "certFile"
	if _, ok := errors.AsType[*certs.KeyError](p.pair.err); ok {
		attr = "privateKeyFile"
	} else if _, ok := errors.AsType[*passwordError](p.pair.err); ok {
		attr = "password"
	}
	return &SetupError{partCertificate, attr, p.pair.err}
}

// trustError says what is wrong with the authorities.
func (p *Profile) trustError() error { return &SetupError{partCA, "caCertFile", p.trust.err} }

// loadAuthorities reads a file, or all that are in a folder.
func loadAuthorities(path string) (all []*x509.Certificate, err error) {
	files := []string{path}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		files = filesIn(path)
	}
	for _, file := range files {
		data, err := safefile.Read(file, safefile.Small)
		if err != nil {
			return nil, err
		}
		list, err := certs.ParseAll(data)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		all = append(all, list...)
	}
	return all, nil
}

// protocolVersions are the words of an sslProfile's protocols.
var protocolVersions = map[string]uint16{
	"TLSv1": tls.VersionTLS10, "TLSv1.1": tls.VersionTLS11, "TLSv1.2": tls.VersionTLS12, "TLSv1.3": tls.VersionTLS13,
}

// parseProtocols reads a set of versions, which may have gaps (SEC 1.1, 1.2). An absent one has all.
func parseProtocols(text string) (versions []uint16, err error) {
	if text == "" {
		return []uint16{tls.VersionTLS10, tls.VersionTLS11, tls.VersionTLS12, tls.VersionTLS13}, nil
	}
	for _, word := range strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" ,;\t", r) }) {
		v, ok := protocolVersions[word]
		if !ok {
			return nil, fmt.Errorf("unknown TLS version %q in protocols", word)
		}
		versions = append(versions, v)
	}
	if len(versions) == 0 {
		return nil, errors.New("no TLS version in protocols")
	}
	slices.Sort(versions)
	return slices.Compact(versions), nil
}

// Server gives the settings of the next incoming connection. A client that is asked for a certificate must have one
// of an authority of the profile's, and not just of the system's (CFG 4).
func (p *Profile) Server(askCertificate bool) (*tls.Config, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.setup(true); err != nil {
		return nil, err
	}
	which := 0
	if askCertificate {
		which = 1
		switch {
		case p.trust.make == nil:
			return nil, &SetupError{partCA, "caCertFile", errors.New("client certificates need a caCertFile")}
		case !p.trust.ok:
			return nil, p.trustError()
		}
	}
	if p.server[which] == nil {
		config := p.config(p.versions)
		if askCertificate {
			config.ClientAuth, config.ClientCAs = tls.RequireAndVerifyClientCert, x509.NewCertPool()
			for _, c := range p.trust.value {
				config.ClientCAs.AddCert(c)
			}
		}
		if len(p.versions) <= int(p.versions[len(p.versions)-1]-p.versions[0]) {
			config.GetConfigForClient = choose(config, p.versions)
		}
		p.server[which] = config
	}
	return p.server[which], nil
}

// HasAuthorities tells whether the profile names authorities of its own.
func (p *Profile) HasAuthorities() bool { return p.trust.make != nil }

// setup brings what is made of the profile's files up to date.
func (p *Profile) setup(server bool) error {
	if p.err != nil {
		return p.err
	}
	trust, pair := p.trust.load(), p.pair.load()
	if trust || pair {
		p.server = [2]*tls.Config{}
	}
	switch {
	case p.pair.make == nil && server:
		return &SetupError{partCertificate, "certFile", errors.New("a listener needs a certFile")}
	case p.pair.make != nil && !p.pair.ok:
		return p.pairError()
	}
	return nil
}

// config is what both ends have in common.
func (p *Profile) config(versions []uint16) *tls.Config {
	config := &tls.Config{
		MinVersion:   versions[0],
		MaxVersion:   versions[len(versions)-1],
		CipherSuites: p.suites,
		// Who comes back is judged by the files of then (SEC 2.5).
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true, // a record is for a batch of frames, not for a browser's first line
	}
	if p.pair.ok {
		config.Certificates = []tls.Certificate{p.pair.value}
	}
	return config
}

// choose takes the highest version that both ends have: Go itself knows only ranges (SEC 1.1).
func choose(config *tls.Config, versions []uint16) func(*tls.ClientHelloInfo) (*tls.Config, error) {
	each := map[uint16]*tls.Config{}
	for _, v := range versions {
		one := config.Clone()
		one.MinVersion, one.MaxVersion = v, v
		each[v] = one
	}
	return func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		for _, v := range slices.Backward(versions) {
			if slices.Contains(hello.SupportedVersions, v) {
				return each[v], nil
			}
		}
		return nil, errors.New("tls: client offers only versions that the profile does not allow")
	}
}

// Client gives the settings of the next connection to a server. Its chain is always verified, its name only if
// wanted (CFG S9, S10).
func (p *Profile) Client(host string, verifyHost bool) (*tls.Config, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.setup(false); err != nil {
		return nil, err
	}
	if p.trust.make != nil && !p.trust.ok {
		return nil, p.trustError()
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	for _, c := range p.trust.value {
		roots.AddCert(c)
	}
	run := len(p.versions) - 1 // the highest versions without a gap
	for run > 0 && p.versions[run-1] == p.versions[run]-1 {
		run--
	}
	config := p.config(p.versions[run:])
	config.ServerName = strings.Trim(host, "[]")
	config.InsecureSkipVerify = true // Go knows only all or nothing, and no names in the subject
	config.VerifyConnection = func(s tls.ConnectionState) error {
		err := certs.VerifyServer(s.PeerCertificates, roots)
		if err == nil && verifyHost {
			err = certs.VerifyHost(s.PeerCertificates[0], host)
		}
		if err != nil {
			return fmt.Errorf("certificate verify failed: %w", err)
		}
		return nil
	}
	return config, nil
}

// A Fault is what is wrong with an attribute of a profile, or with what it names.
type Fault struct{ Attr, Text string }

// Faults says what is wrong with the profile as its files are now. Where there was something of use
// before, that goes on serving.
func (p *Profile) Faults() (faults []Fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	add := func(err error) {
		setup, _ := errors.AsType[*SetupError](err)
		faults = append(faults, Fault{setup.Attr, err.Error()})
	}
	if p.err != nil {
		add(p.err)
		return faults
	}
	_ = p.setup(false) // told with the rest
	p.names.load()
	if p.trust.err != nil {
		add(p.trustError())
	}
	if p.pair.err != nil {
		add(p.pairError())
	}
	if p.names.err != nil {
		faults = append(faults, Fault{"uidNameMappingFile", p.names.err.Error()})
	}
	if len(p.unused) > 0 {
		faults = append(faults, Fault{"ciphers", fmt.Sprintf("%.200q means nothing", strings.Join(p.unused, " "))})
	}
	if _, unknown := p.format.User(&x509.Certificate{}); unknown != 0 { // CFG S15
		faults = append(faults, Fault{"uidFormat", fmt.Sprintf("%q is none of its letters c s l o u n 1 2 5: users are called by the whole subject", unknown)})
	}
	return faults
}

// ExpiryWarning is how long before its end a certificate is warned of.
const ExpiryWarning = 30 * 24 * time.Hour

// Expires tells when the first certificate of the profile's own chain ends, the zero time when it has none, and
// of which there is something to say: those that do not hold yet, are about to end or, if they are its own, have done
// so. Authorities are kept for years after their end.
func (p *Profile) Expires(now time.Time) (first time.Time, remarks []Fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.setup(false) // is Faults'
	for _, der := range p.pair.value.Certificate {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			continue
		}
		if first.IsZero() || c.NotAfter.Before(first) {
			first = c.NotAfter
		}
		if text := remark(c, now); text != "" {
			remarks = append(remarks, Fault{"certFile", text})
		}
	}
	for _, c := range p.trust.value {
		if text := remark(c, now); text != "" && c.NotAfter.After(now) {
			remarks = append(remarks, Fault{"caCertFile", text})
		}
	}
	return first, remarks
}

// Certificate returns the profile's own certificate, nil when it has none that is of use.
func (p *Profile) Certificate() *x509.Certificate {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.setup(false) // is Faults'
	if !p.pair.ok {
		return nil
	}
	c, _ := x509.ParseCertificate(p.pair.value.Certificate[0]) // it was when it was loaded
	return c
}

// remark says what is to be known of the time for which a certificate holds.
func remark(c *x509.Certificate, now time.Time) string {
	text := fmt.Sprintf("the certificate of %.200s", certs.Shown(c))
	end := c.NotAfter.UTC().Format(time.DateOnly)
	switch {
	case c.NotBefore.After(now):
		return text + " does not hold before " + c.NotBefore.UTC().Format(time.DateTime) + " UTC"
	case c.NotAfter.Before(now):
		return text + " has expired on " + end
	case c.NotAfter.Before(now.Add(ExpiryWarning)):
		return fmt.Sprintf("%s expires in %d days, on %s", text, DaysLeft(c.NotAfter, now), end)
	}
	return ""
}

// DaysLeft is in whole days, negative from the end on.
func DaysLeft(end, now time.Time) int64 { return int64(math.Floor(end.Sub(now).Hours() / 24)) }
