package security

import (
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"qdrouter/internal/testkit/testsize"
	"qdrouter/security/certs"
)

// Each kind of certificate that OpenSSL accepts either works, or is reported with its cause and remedy.
func TestCertificatesOfOpenSSL(t *testing.T) {
	testsize.Long(t)
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("openssl is not installed")
	}
	t.Chdir(t.TempDir())
	openssl := func(format string, args ...any) {
		t.Helper()
		if out, err := exec.Command("openssl", strings.Fields(fmt.Sprintf(format, args...))...).CombinedOutput(); err != nil {
			t.Fatalf("openssl %s: %v\n%s", fmt.Sprintf(format, args...), err, out)
		}
	}
	join := func(name, prefix string, files ...string) {
		t.Helper()
		for _, file := range files {
			data, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			prefix += string(data)
		}
		if err := os.WriteFile(name, []byte(prefix), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	join("empty.cnf", "[req]\ndistinguished_name=dn\n[dn]\n")
	openssl("genpkey -algorithm RSA -out key")
	openssl("genpkey -algorithm RSA-PSS -out pss.key")
	create := func(name, options string) {
		t.Helper()
		openssl("req -x509 -config empty.cnf -days 99 -subj /CN=%s -out %[1]s %s", name, options)
	}
	const asCA, byCA = " -key key -addext basicConstraints=critical,CA:TRUE", " -key key -CA ca -CAkey key"
	create("ca", asCA)
	create("negative-ca", "-set_serial -5"+asCA)
	create("unconstrained-ca", "-key key -addext keyUsage=keyCertSign")
	create("usual", byCA)
	create("negative", "-set_serial -3"+byCA)
	create("of-negative-ca", "-key key -CA negative-ca -CAkey key")
	create("sha1", "-sha1"+byCA)
	create("pss-salt", "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max"+byCA)
	create("pss-key", "-key pss.key -CA ca -CAkey key")
	openssl("x509 -in ca -outform DER -out der")
	openssl("x509 -in ca -trustout -out trusted")
	openssl("pkcs8 -topk8 -v1 PBE-SHA1-3DES -in key -passout pass:secret -out old.key")
	join("cas", "\uFEFF", "ca", "negative-ca")
	join("with-trusted", "", "ca", "trusted")
	join("with-invalid", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", "ca")

	profile := func(ca, cert, key string) *Profile {
		return NewProfile(ProfileSettings{CACertFile: ca, CertFile: cert, PrivateKeyFile: key, Password: func() (string, error) { return "secret", nil }})
	}
	for _, tt := range []struct{ ca, cert, key, want string }{
		{"cas", "negative", "key", "[]"},
		{"cas", "sha1", "key", "reissue it with SHA-256"},
		{"cas", "pss-salt", "key", "rsa_pss_saltlen:digest"},
		{"cas", "pss-key", "pss.key", "such as RSA-PSS"},
		{"cas", "usual", "old.key", "openssl pkcs8 -topk8"},
		{"unconstrained-ca", "usual", "key", "basicConstraints=critical,CA:TRUE"},
		{"with-invalid", "usual", "key", "certificate 1 cannot be used"},
		{"with-trusted", "usual", "key", "convert it with openssl x509"},
		{"der", "usual", "key", "-inform DER"},
	} {
		if got := fmt.Sprint(profile(tt.ca, tt.cert, tt.key).Faults()); !strings.Contains(got, tt.want) {
			t.Errorf("%s, %s, %s: faults %s, want %q", tt.ca, tt.cert, tt.key, got, tt.want)
		}
	}

	listener := server(t, profile("cas", "usual", "key"), true)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	for cert, want := range map[string]string{"negative": "<nil>", "of-negative-ca": "<nil>", "sha1": "reissue it with SHA-256"} {
		config, err := profile("cas", cert, "key").Client("usual", true)
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			if c, err := tls.Dial("tcp", ln.Addr().String(), config); err == nil {
				_, _ = c.Read(make([]byte, 1)) // until the server closes
				c.Close()
			}
		}()
		nc, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		err = tls.Server(nc, listener).Handshake()
		nc.Close()
		<-done
		if got := fmt.Sprint(certs.Explain(err)); !strings.Contains(got, want) {
			t.Errorf("client %s: %s, want %q", cert, got, want)
		}
	}
}
