package security

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"qdrouter/security/certs/testca"
)

func noPassword() (string, error) { return "", nil }

// handshake performs a TLS handshake between a client and a server, and exchanges one byte.
func handshake(t *testing.T, server, client *tls.Config) (state tls.ConnectionState, err error) {
	t.Helper()
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	done := make(chan error, 1)
	go func() {
		s := tls.Server(a, server)
		_, err := s.Write([]byte{1})
		done <- err
		s.Close()
	}()
	c := tls.Client(b, client)
	_, err = c.Read(make([]byte, 1))
	return c.ConnectionState(), errors.Join(err, <-done)
}

func server(t *testing.T, p *Profile, askCertificate bool) *tls.Config {
	t.Helper()
	config, err := p.Server(askCertificate)
	if err != nil {
		t.Fatal(err)
	}
	return config
}

// SEC 2.1 to 2.3: a new connection uses the current files. While a key pair is half replaced or broken, the old one stays in use.
func TestProfileFollowsItsFiles(t *testing.T) {
	ca, dir := testca.New(t, "CA"), t.TempDir()
	certFile, keyFile := ca.For(t, "first").Write(t, dir, "p")
	p := NewProfile(ProfileSettings{CertFile: certFile, PrivateKeyFile: keyFile, Password: noPassword})
	serves := func(when, want string) {
		t.Helper()
		state, err := handshake(t, server(t, p, false), &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		if got := state.PeerCertificates[0].Subject.CommonName; got != want {
			t.Errorf("%s: served %q, want %q", when, got, want)
		}
	}
	broken := func(when string, want bool) {
		t.Helper()
		if faults := p.Faults(); (len(faults) > 0) != want {
			t.Errorf("%s: faults %q", when, faults)
		}
	}
	move := func(from, to string) {
		t.Helper()
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	serves("at first", "first")
	broken("at first", false)

	newCert, newKey := ca.For(t, "second").Write(t, dir, "next")
	move(newCert, certFile)
	serves("with a new certificate and the old key", "first")
	broken("with a new certificate and the old key", true)
	move(newKey, keyFile)
	serves("with both", "second")
	broken("with both", false)

	whole, err := os.ReadFile(certFile)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range []int{0, 10, len(whole) / 2, len(whole) - 5} {
		if err := os.WriteFile(certFile, whole[:n], 0o600); err != nil {
			t.Fatal(err)
		}
		serves("half written", "second")
		broken("half written", true)
	}
	if err := os.Remove(certFile); err != nil {
		t.Fatal(err)
	}
	serves("removed", "second")

	// A mounted secret is updated by switching a symbolic link to another directory.
	for _, name := range []string{"one", "two"} {
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
		ca.For(t, name).Write(t, filepath.Join(dir, name), "p")
	}
	link := filepath.Join(dir, "mount")
	p = NewProfile(ProfileSettings{CertFile: filepath.Join(link, "p.pem"), PrivateKeyFile: filepath.Join(link, "p.key"), Password: noPassword})
	for _, name := range []string{"one", "two"} {
		if err := os.Symlink(filepath.Join(dir, name), link+".next"); err != nil {
			t.Fatal(err)
		}
		move(link+".next", link)
		serves("the mount leads to "+name, name)
	}
}

// CFG S8: a client certificate is verified against the profile's current CAs only.
func TestClientsAreVerifiedAgainstCurrentCAs(t *testing.T) {
	old, next, dir := testca.New(t, "CA"), testca.New(t, "CA"), t.TempDir()
	certFile, keyFile := old.For(t, "server").Write(t, dir, "p")
	caFile, _ := old.Write(t, dir, "ca")
	p := NewProfile(ProfileSettings{CertFile: certFile, PrivateKeyFile: keyFile, CACertFile: caFile, Password: noPassword})
	admits := func(when string, who testca.Pair, want bool) {
		t.Helper()
		config := &tls.Config{InsecureSkipVerify: true}
		if who.Cert != nil {
			own := who.TLS() // presented whichever CAs the server asks for
			config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil }
		}
		if _, err := handshake(t, server(t, p, true), config); (err == nil) != want {
			t.Errorf("%s: %v, want admission %v", when, err, want)
		}
	}
	alice, bob := old.For(t, "alice"), next.For(t, "bob")
	admits("signed by the CA", alice, true)
	admits("of another of that name", bob, false)
	admits("without a certificate", testca.Pair{}, false)
	admits("expired", old.Issue(t, x509.Certificate{NotAfter: time.Now().Add(-time.Minute)}), false)
	next.Write(t, dir, "ca")
	admits("signed by the old CA", alice, false)
	admits("of the new one", bob, true)

	p = NewProfile(ProfileSettings{CertFile: certFile, PrivateKeyFile: keyFile, Password: noPassword})
	if _, err := p.Server(true); err == nil {
		t.Error("client certificates can be judged without a caCertFile")
	}
	if _, err := p.Server(false); err != nil {
		t.Error(err)
	}
}

// SEC 1.1, 1.2, 1.4: protocols is a set.
func TestProtocols(t *testing.T) {
	const all = "TLSv1 TLSv1.1 TLSv1.2 TLSv1.3"
	dir := t.TempDir()
	ca := testca.New(t, "CA")
	certFile, keyFile := ca.For(t, "localhost").Write(t, dir, "p")
	caFile, _ := ca.Write(t, dir, "ca")
	for _, tt := range []struct{ protocols, ciphers, served, asked string }{
		{"", "", "TLSv1.2 TLSv1.3", "TLSv1.2 TLSv1.3"},
		{all, "", all, all},
		{"TLSv1 TLSv1.2", "", "TLSv1 TLSv1.2", "TLSv1.2"},
		{"TLSv1.3,TLSv1;TLSv1.1", "", "TLSv1 TLSv1.1 TLSv1.3", "TLSv1.3"},
		{"TLSv1.2", "ECDH+AESGCM:!aNULL", "TLSv1.2", "TLSv1.2"},
		{"TLSv1.3", "DHE-RSA-AES256-SHA", "TLSv1.3", "TLSv1.3"},
		{"TLSv1.2 TLSv1.3", "DHE-RSA-AES256-SHA", "TLSv1.3", "TLSv1.3"},
		{"TLSv1.2", "DHE-RSA-AES256-SHA", "", ""},
		{"TLSv1.25", "", "", ""},
		{"SSLv23", "", "", ""},
		{" ", "", "", ""},
	} {
		p := NewProfile(ProfileSettings{CertFile: certFile, PrivateKeyFile: keyFile, CACertFile: caFile, Protocols: tt.protocols, Ciphers: tt.ciphers, Password: noPassword})
		ours, err := p.Server(false)
		client, err2 := p.Client("localhost", true)
		if (err == nil) != (tt.served != "") || (err2 == nil) != (tt.asked != "") {
			t.Errorf("%q with %q: %v, %v", tt.protocols, tt.ciphers, err, err2)
		}
		if err != nil {
			continue
		}
		var served, asked []string
		for word := range strings.FieldsSeq(all) {
			v := protocolVersions[word]
			if _, err := handshake(t, ours, &tls.Config{InsecureSkipVerify: true, MinVersion: v, MaxVersion: v}); err == nil {
				served = append(served, word)
			}
			theirs := &tls.Config{Certificates: []tls.Certificate{ca.For(t, "localhost").TLS()}, MinVersion: v, MaxVersion: v}
			if _, err := handshake(t, theirs, client); err == nil {
				asked = append(asked, word)
			}
		}
		if got := strings.Join(served, " "); got != tt.served {
			t.Errorf("%q with %q serves %q, want %q", tt.protocols, tt.ciphers, got, tt.served)
		}
		if got := strings.Join(asked, " "); got != tt.asked {
			t.Errorf("%q with %q asks for %q, want %q", tt.protocols, tt.ciphers, got, tt.asked)
		}
	}
}

// CFG S9, SEC 1.7: the chain is always verified, the host name only on request.
func TestServersAreVerified(t *testing.T) {
	ca, other, dir := testca.New(t, "CA"), testca.New(t, "CA"), t.TempDir()
	caFile, _ := ca.Write(t, dir, "ca")
	p := NewProfile(ProfileSettings{CACertFile: caFile})
	for _, tt := range []struct {
		name       string
		server     testca.Pair
		verifyHost bool
		ok         bool
	}{
		{"right", ca.For(t, "localhost"), true, true},
		{"of another host", ca.For(t, "elsewhere"), true, false},
		{"of another host, which does not matter", ca.For(t, "elsewhere"), false, true},
		{"of another CA, which always matters", other.For(t, "localhost"), false, false},
	} {
		client, err := p.Client("localhost", tt.verifyHost)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := handshake(t, &tls.Config{Certificates: []tls.Certificate{tt.server.TLS()}}, client); (err == nil) != tt.ok {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
	_, err := NewProfile(ProfileSettings{CACertFile: filepath.Join(dir, "none")}).Client("localhost", false)
	if err == nil || !strings.HasPrefix(err.Error(), "SSL CA configuration failed") { // SEC 1.8
		t.Errorf("without the CA file: %v", err)
	}
}

// CFG S9. A process reads the system's CAs only once, so the test runs again in one of its own.
func TestSystemCAsAreTrustedOnlyWithoutCAFile(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux takes its CAs from SSL_CERT_FILE")
	}
	const marker = "QDROUTER_TEST_OWN_PROCESS"
	if os.Getenv(marker) == "" {
		t.Setenv(marker, "1")
		if out, err := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$").CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
		return
	}
	public, dir := testca.New(t, "Public"), t.TempDir()
	systemFile, _ := public.Write(t, dir, "system")
	privateFile, _ := testca.New(t, "Private").Write(t, dir, "private")
	t.Setenv("SSL_CERT_FILE", systemFile)
	for caFile, want := range map[string]string{"": "<nil>", privateFile: "add that to the sslProfile's caCertFile"} {
		client, err := NewProfile(ProfileSettings{CACertFile: caFile}).Client("localhost", true)
		if err == nil {
			err = client.VerifyConnection(tls.ConnectionState{PeerCertificates: []*x509.Certificate{public.For(t, "localhost").Cert}})
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("caCertFile %q: error %v, want %s", caFile, err, want)
		}
	}
}

// CFG S13 to S16.
func TestUserOfACertificate(t *testing.T) {
	dir := t.TempDir()
	names := filepath.Join(dir, "names.json")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(names, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(`{"alice;Dev": "Alice"}`)
	c := testca.New(t, "CA").Issue(t, x509.Certificate{Subject: pkix.Name{CommonName: "alice", OrganizationalUnit: []string{"Dev"}}}).Cert
	for _, tt := range []struct {
		format, want string
		unknown      rune
	}{
		{"", "CN=alice,OU=Dev", 0},
		{"nu", "Alice", 0},
		{"n", "alice", 0},
		{"c", "CN=alice,OU=Dev", 0},
		{"nx", "CN=alice,OU=Dev", 'x'},
	} {
		p := NewProfile(ProfileSettings{UIDFormat: tt.format, UIDNameMappingFile: names})
		if got, unknown := p.User(c); got != tt.want || unknown != tt.unknown {
			t.Errorf("%q: %q, %q, want %q, %q", tt.format, got, unknown, tt.want, tt.unknown)
		}
	}
	p := NewProfile(ProfileSettings{UIDFormat: "nu", UIDNameMappingFile: names})
	for _, tt := range []struct{ text, want string }{{`{"alice;Dev": "Bob"}`, "Bob"}, {`{"alice`, "Bob"}, {`{}`, "alice;Dev"}} {
		write(tt.text)
		if got, _ := p.User(c); got != tt.want {
			t.Errorf("names %s: %q, want %q", tt.text, got, tt.want)
		}
	}
}

// Each fault names the attribute that has to be changed.
func TestFaultsNameTheirAttribute(t *testing.T) {
	dir := t.TempDir()
	certFile, keyFile := testca.New(t, "CA").For(t, "a").Write(t, dir, "a")
	otherFile, otherKey := testca.New(t, "CA").For(t, "b").Write(t, dir, "b")
	for _, tt := range []struct {
		change func(*ProfileSettings)
		want   string // the attribute, and part of the text
	}{
		{func(s *ProfileSettings) { s.CertFile = dir }, "certFile is a directory"},
		{func(s *ProfileSettings) { s.CertFile = otherFile }, "certFile does not match"},
		{func(s *ProfileSettings) { s.CertFile = otherKey }, "certFile the file contains no certificate"},
		{func(s *ProfileSettings) { s.PrivateKeyFile = dir + "/none" }, "privateKeyFile no such file"},
		{func(s *ProfileSettings) { s.PrivateKeyFile = "" }, "privateKeyFile the file contains no private key"},
		{func(s *ProfileSettings) { s.Password = func() (string, error) { return "", errors.New("no file") } }, "password no file"},
		{func(s *ProfileSettings) { s.CACertFile = keyFile }, "caCertFile the file contains no certificate"},
		{func(s *ProfileSettings) { s.Protocols = "TLSv1.4" }, "protocols TLSv1.4"},
		{func(s *ProfileSettings) { s.Ciphers = "NONE" }, "ciphers NONE"},
		{func(s *ProfileSettings) { s.Ciphers = "HIGH:NONE" }, "ciphers NONE"},
		{func(s *ProfileSettings) { s.UIDFormat = "cx" }, "uidFormat 'x'"},
		{func(s *ProfileSettings) { s.UIDNameMappingFile = dir }, "uidNameMappingFile is a directory"},
	} {
		s := ProfileSettings{CertFile: certFile, PrivateKeyFile: keyFile, Password: noPassword}
		tt.change(&s)
		faults := NewProfile(s).Faults()
		attr, text, _ := strings.Cut(tt.want, " ")
		if len(faults) != 1 || faults[0].Attr != attr || !strings.Contains(faults[0].Text, text) {
			t.Errorf("faults %q, want one of %s with %q", faults, attr, text)
		}
	}
}

func TestExpires(t *testing.T) {
	now, day := time.Now(), 24*time.Hour
	ca, dir := testca.New(t, "CA"), t.TempDir()
	until := func(d time.Duration) testca.Pair {
		return ca.Issue(t, x509.Certificate{NotBefore: now.Add(-1000 * day), NotAfter: now.Add(d)})
	}
	for _, tt := range []struct {
		own, authority time.Duration
		soon           int
	}{
		{31 * day, 31 * day, 0},
		{29 * day, 31 * day, 1},
		{-day, -day, 1}, // an expired CA causes no warning
		{29 * day, 29 * day, 2},
	} {
		certFile, keyFile := until(tt.own).Write(t, dir, "p")
		caFile, _ := until(tt.authority).Write(t, dir, "ca")
		p := NewProfile(ProfileSettings{CertFile: certFile, PrivateKeyFile: keyFile, CACertFile: caFile, Password: noPassword})
		first, soon := p.Expires(now)
		if first.Sub(now.Add(tt.own)).Abs() > time.Minute || len(soon) != tt.soon {
			t.Errorf("certificate valid for %v, CA for %v: %v and %d warnings, want %d", tt.own, tt.authority, first, len(soon), tt.soon)
		}
	}
}

// A certificate may not be valid yet, and may have alternative names but no subject.
func TestNotYetValid(t *testing.T) {
	now := time.Now()
	certFile, keyFile := testca.New(t, "CA").Issue(t, x509.Certificate{DNSNames: []string{"a.example"}, NotBefore: now.Add(time.Hour), NotAfter: now.Add(1000 * time.Hour)}).Write(t, t.TempDir(), "p")
	_, remarks := NewProfile(ProfileSettings{CertFile: certFile, PrivateKeyFile: keyFile, Password: noPassword}).Expires(now)
	if len(remarks) != 1 || !strings.HasPrefix(remarks[0].Text, "the certificate of a.example is not valid before ") {
		t.Errorf("remarks %q", remarks)
	}
}
