package security

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"qdrouter/internal/files/safefile"
	"qdrouter/security/certs"
	"qdrouter/security/internal/crl"
)

// ProfileSettings are the attributes of an sslProfile (CFG 4).
type ProfileSettings struct {
	Ciphers, Protocols                   string
	CACertFile, CertFile, PrivateKeyFile string
	Password                             func() (string, error) // returns the private key's password; called each time the key is read
	PasswordFile                         string                 // the key is reloaded when this file changes; "" for none
	UIDFormat, UIDNameMappingFile        string
	CRLFile                              string // certificate revocation lists; "" for none
}

// A Profile builds the TLS configuration of each new connection from the current contents of an sslProfile's files. It is safe for
// concurrent use.
type Profile struct {
	versions         []uint16 // the allowed TLS versions, lowest first
	suites           []uint16 // nil for Go's defaults
	err              error    // a *SetupError if the settings are invalid
	format           certs.UIDFormat
	certFile, caFile string
	unknownKeywords  []string // invalid keywords in the cipher string
	acceptKey        KeyCheck // nil unless the profile has a router's key instead of certificates

	mu            sync.Mutex // guards the fields below
	keyPair       fileCache[tls.Certificate]
	cas           fileCache[[]*x509.Certificate]
	skippedCAs    []error // the entries of the CA files that are not in cas
	revocations   fileCache[crl.Set]
	nameMapping   fileCache[map[string]string]
	serverConfigs [2]*tls.Config // cached configurations without and with client certificates; nil after a file has changed
}

// A SetupError reports an unusable part of a profile, in the wording that log parsers expect (SEC 1.9).
type SetupError struct {
	Part string
	Attr string // the sslProfile attribute to correct
	Err  error
}

func (e *SetupError) Error() string { return e.What() + ": " + e.Err.Error() }

// What returns the error text without its cause.
func (e *SetupError) What() string { return "SSL " + e.Part + " configuration failed" }

// Unwrap returns the cause.
func (e *SetupError) Unwrap() error { return e.Err }

const (
	partCA          = "CA"
	partCertificate = "local certificate"
	partCiphers     = "cipher"
	partRevocation  = "revocation list"
	partProfile     = "profile"
)

// NewProfile creates a profile. It never fails: invalid settings or files are reported by Faults, and as the error of each
// connection.
func NewProfile(s ProfileSettings) *Profile {
	p := &Profile{format: certs.UIDFormat(s.UIDFormat), certFile: s.CertFile, caFile: s.CACertFile}
	var err error
	p.versions, err = parseProtocols(s.Protocols)
	if err != nil {
		p.err = &SetupError{partCiphers, "protocols", err}
	} else if s.Ciphers != "" {
		p.suites, p.unknownKeywords, err = parseCiphers(s.Ciphers)
		if err == nil && len(p.suites) == 0 {
			// No suite of TLS 1.2 or earlier is left, so only TLS 1.3 can be used (SEC 1.4).
			p.versions = slices.DeleteFunc(p.versions, func(v uint16) bool { return v < tls.VersionTLS13 })
			if len(p.versions) == 0 {
				err = fmt.Errorf("cannot set ciphers: this version supports none of %.200q", s.Ciphers)
			}
		}
		if err != nil {
			p.err = &SetupError{partCiphers, "ciphers", err}
		}
	}
	if s.CertFile != "" {
		p.keyPair.files = slices.DeleteFunc([]string{s.CertFile, s.PrivateKeyFile, s.PasswordFile}, func(f string) bool { return f == "" })
		p.keyPair.build = func() (tls.Certificate, error) { return loadPair(s) }
	}
	if s.CACertFile != "" {
		p.cas.files = []string{s.CACertFile}
		p.cas.build = func() ([]*x509.Certificate, error) {
			cas, skipped, err := loadCAs(s.CACertFile)
			if err == nil {
				p.skippedCAs = skipped
			}
			return cas, err
		}
	}
	if s.CRLFile != "" {
		p.revocations.files = []string{s.CRLFile}
		p.revocations.build = func() (crl.Set, error) { return p.loadRevocations(s.CRLFile) }
	}
	if s.UIDNameMappingFile != "" {
		p.nameMapping.files = []string{s.UIDNameMappingFile}
		p.nameMapping.build = func() (map[string]string, error) { return ReadNames(s.UIDNameMappingFile) }
	}
	return p
}

// NoProfile returns a placeholder for an sslProfile that does not exist. Every use of it fails.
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

// A passwordError means that the private key's password could not be obtained.
type passwordError struct{ error }

// keyPairError wraps the error of loading the certificate and key, with the attribute that caused it.
func (p *Profile) keyPairError() error {
	attr := "certFile"
	if p.HasKey() {
		attr = "keyFile"
	} else if _, ok := errors.AsType[*certs.KeyError](p.keyPair.err); ok {
		attr = "privateKeyFile"
	} else if _, ok := errors.AsType[*passwordError](p.keyPair.err); ok {
		attr = "password"
	}
	return &SetupError{partCertificate, attr, p.keyPair.err}
}

// caError wraps the error of loading the CA certificates.
func (p *Profile) caError() error { return &SetupError{partCA, "caCertFile", p.cas.err} }

// loadCAs reads the certificates of a file, or of all files in a directory.
func loadCAs(path string) (all []*x509.Certificate, skipped []error, err error) {
	files := []string{path}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		files = filesIn(path)
	}
	for _, file := range files {
		data, err := safefile.Read(file, safefile.Small)
		if err != nil {
			return nil, nil, err
		}
		list, reasons, err := certs.ParseBundle(data)
		if err != nil {
			return nil, nil, fmt.Errorf("%s: %w", file, err)
		}
		all = append(all, list...)
		for _, reason := range reasons {
			skipped = append(skipped, fmt.Errorf("%s: %w", file, reason))
		}
	}
	return all, skipped, nil
}

// protocolVersions maps the keywords of an sslProfile's protocols attribute to TLS versions.
var protocolVersions = map[string]uint16{
	"TLSv1": tls.VersionTLS10, "TLSv1.1": tls.VersionTLS11, "TLSv1.2": tls.VersionTLS12, "TLSv1.3": tls.VersionTLS13,
}

// parseProtocols returns the sorted TLS versions in text, which may have gaps (SEC 1.1, 1.2). An empty text allows TLS 1.2 and 1.3.
func parseProtocols(text string) (versions []uint16, err error) {
	if text == "" {
		return []uint16{tls.VersionTLS12, tls.VersionTLS13}, nil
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

// Server returns the configuration for the next incoming connection. With askCertificate, the client must present a certificate
// from one of the profile's CAs; the system's CAs are not trusted for this (CFG 4).
func (p *Profile) Server(askCertificate bool) (*tls.Config, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.refresh(true); err != nil {
		return nil, err
	}
	if p.HasKey() {
		return p.keyConfig(), nil
	}
	which := 0
	if askCertificate {
		which = 1
		switch {
		case p.cas.build == nil:
			return nil, &SetupError{partCA, "caCertFile", errors.New("client certificates need a caCertFile")}
		case !p.cas.ok:
			return nil, p.caError()
		case p.lacksRevocations():
			return nil, p.revocationError()
		}
	}
	if p.serverConfigs[which] == nil {
		config := p.baseConfig(p.versions)
		if askCertificate {
			config.ClientAuth, config.ClientCAs = tls.RequireAndVerifyClientCert, p.authorities()
			config.VerifyConnection = p.refuseRevoked
		}
		if len(p.versions) <= int(p.versions[len(p.versions)-1]-p.versions[0]) {
			config.GetConfigForClient = versionSelector(config, p.versions)
		}
		p.serverConfigs[which] = config
	}
	return p.serverConfigs[which], nil
}

// hasAuthorities reports whether the profile has a caCertFile.
func (p *Profile) hasAuthorities() bool { return p.cas.build != nil }

// authorities returns the CAs of caCertFile. The caller holds p.mu.
func (p *Profile) authorities() *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range p.cas.value {
		pool.AddCert(c)
	}
	return pool
}

// refresh reloads the files that have changed, and returns an error if the profile is unusable. A server needs a certificate. The
// caller holds p.mu.
func (p *Profile) refresh(server bool) error {
	if p.err != nil {
		return p.err
	}
	trust, pair := p.cas.load(), p.keyPair.load()
	if trust { // a list and its CA may arrive in either order
		p.revocations.tried = false
	}
	p.revocations.load()
	if trust || pair {
		p.serverConfigs = [2]*tls.Config{}
	}
	switch {
	case p.keyPair.build == nil && server:
		return &SetupError{partCertificate, "certFile", errors.New("a listener needs a certFile")}
	case p.keyPair.build != nil && !p.keyPair.ok:
		return p.keyPairError()
	}
	return nil
}

// baseConfig returns the settings that clients and servers share.
func (p *Profile) baseConfig(versions []uint16) *tls.Config {
	config := &tls.Config{
		MinVersion:   versions[0],
		MaxVersion:   versions[len(versions)-1],
		CipherSuites: p.suites,
		// No session resumption: a returning client is verified against the current files (SEC 2.5).
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true, // small initial records help web pages, not batches of frames
	}
	if p.keyPair.ok {
		config.Certificates = []tls.Certificate{p.keyPair.value}
	}
	return config
}

// versionSelector returns a GetConfigForClient callback that picks the highest version which both ends allow. It is needed for a
// set of versions with gaps, because tls.Config takes only a range (SEC 1.1).
func versionSelector(config *tls.Config, versions []uint16) func(*tls.ClientHelloInfo) (*tls.Config, error) {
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
		return nil, errors.New("tls: client offered only unsupported versions")
	}
}

// Client returns the configuration for the next connection to host. The server's chain is always verified, and its name only with
// verifyHost. The system's CAs are trusted only without a caCertFile (CFG S9, S10).
func (p *Profile) Client(host string, verifyHost bool) (*tls.Config, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.refresh(false); err != nil {
		return nil, err
	}
	if p.HasKey() {
		return p.keyConfig(), nil
	}
	if p.cas.build != nil && !p.cas.ok {
		return nil, p.caError()
	}
	if p.lacksRevocations() {
		return nil, p.revocationError()
	}
	var roots *x509.CertPool // nil for the system's CAs
	if p.hasAuthorities() {
		roots = p.authorities()
	}
	run := len(p.versions) - 1 // find the highest range of versions without a gap
	for run > 0 && p.versions[run-1] == p.versions[run]-1 {
		run--
	}
	config := p.baseConfig(p.versions[run:])
	config.ServerName = strings.Trim(host, "[]")
	config.InsecureSkipVerify = true // replaced by VerifyConnection: Go cannot skip only the name check, and ignores the common name
	config.VerifyConnection = func(s tls.ConnectionState) error {
		err := certs.VerifyServer(s.PeerCertificates, roots)
		if _, unknown := errors.AsType[x509.UnknownAuthorityError](err); unknown {
			err = fmt.Errorf("%w; if you trust its CA, add that to the sslProfile's caCertFile", err)
		}
		if err == nil && verifyHost {
			err = certs.VerifyHost(s.PeerCertificates[0], host)
		}
		if err == nil {
			err = p.refuseRevoked(s)
		}
		if err != nil {
			return fmt.Errorf("certificate verify failed: %w", err)
		}
		return nil
	}
	return config, nil
}

// A Fault is a problem with a configuration attribute or with the file that it names.
type Fault struct{ Attr, Text string }

// Faults returns the current problems of the profile and its files. If a file has become invalid, its last valid contents stay in
// use.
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
	_ = p.refresh(false) // its errors are collected below
	p.nameMapping.load()
	if p.cas.err != nil {
		add(p.caError())
	}
	if p.keyPair.err != nil {
		add(p.keyPairError())
	}
	faults = append(faults, p.revocationFaults(time.Now())...)
	faults = append(faults, p.unsupportedCertificates()...)
	if p.nameMapping.err != nil {
		faults = append(faults, Fault{"uidNameMappingFile", p.nameMapping.err.Error()})
	}
	if len(p.unknownKeywords) > 0 {
		faults = append(faults, Fault{"ciphers", fmt.Sprintf("unknown cipher keywords are ignored: %.200q", strings.Join(p.unknownKeywords, " "))})
	}
	if _, unknown := p.format.User(&x509.Certificate{}); unknown != 0 { // CFG S15
		faults = append(faults, Fault{"uidFormat", fmt.Sprintf("%q is not one of the letters c s l o u n 1 2 5: the whole subject is used as the user name", unknown)})
	}
	return faults
}
