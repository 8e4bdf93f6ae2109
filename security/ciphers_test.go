package security

import (
	"crypto/tls"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"qdrouter/internal/testkit/testsize"
)

func suiteNames(ids []uint16) string {
	var names []string
	for _, id := range ids {
		name, _ := CipherName(id)
		names = append(names, name)
	}
	slices.Sort(names)
	return strings.Join(names, ":")
}

// CFG S11, SEC 1.3.
func TestParseCiphers(t *testing.T) {
	for _, tt := range []struct{ text, want, unknown string }{
		{"ECDHE-RSA-AES256-GCM-SHA384", "ECDHE-RSA-AES256-GCM-SHA384", ""},
		{"ECDH+AESGCM:DH+AESGCM:!aNULL:!MD5:!DSS",
			"ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-ECDSA-AES256-GCM-SHA384:ECDHE-RSA-AES128-GCM-SHA256:ECDHE-RSA-AES256-GCM-SHA384", ""},
		{"AES128-SHA rubbish,@STRENGTH", "AES128-SHA", "rubbish"},
		{"DH+AESGCM", "", ""},
		{"AESGCM+kRSA:-AES256:!AES128:AES128", "", ""},
	} {
		ids, unknown, err := parseCiphers(tt.text)
		if got := suiteNames(ids); err != nil || got != tt.want || strings.Join(unknown, " ") != tt.unknown {
			t.Errorf("%q: %s without %q, %v, want %s without %q", tt.text, got, unknown, err, tt.want, tt.unknown)
		}
	}
	for _, text := range []string{"", "rubbish", "!ALL", "::"} {
		if _, _, err := parseCiphers(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

// Cipher strings select the same suites as in OpenSSL, if it is installed.
func TestCipherStringsAreOpenSSLs(t *testing.T) {
	testsize.Long(t) // the openssl of macOS is LibreSSL
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip(err)
	}
	words := []string{"ALL", "HIGH", "MEDIUM", "RSA", "kRSA", "aRSA", "ECDH", "ECDHE", "ECDSA", "aECDSA", "AES", "AES128", "AES256",
		"AESGCM", "CHACHA20", "SHA", "SHA1", "SHA256", "SHA384", "DH", "DHE", "TLSv1.2", "TLSv1.0", "SSLv3", "aNULL", "eNULL", "MD5", "DSS",
		"PSK", "3DES", "AES128-SHA", "ECDHE-RSA-AES128-GCM-SHA256", "DHE-RSA-AES256-SHA", "nothing"}
	random := rand.New(rand.NewPCG(1, 2))
	for range 30 {
		var items []string
		for range 1 + random.IntN(5) {
			item := words[random.IntN(len(words))]
			if random.IntN(3) == 0 {
				item += "+" + words[random.IntN(len(words))]
			}
			items = append(items, []string{"", "", "", "!", "-", "+"}[random.IntN(6)]+item)
		}
		text := strings.Join(items, ":")
		out, _ := exec.Command("openssl", "ciphers", ":"+text+":@SECLEVEL=0").Output() // OpenSSL would read a leading dash as an option
		var want []string
		for name := range strings.SplitSeq(strings.TrimSpace(string(out)), ":") {
			if slices.ContainsFunc(cipherSuites, func(s cipherSuite) bool { return s.name == name }) {
				want = append(want, name)
			}
		}
		slices.Sort(want)
		ids, _, _ := parseCiphers(text)
		if got := suiteNames(ids); got != strings.Join(want, ":") {
			t.Errorf("%s:\n got %s\nwant %s", text, got, strings.Join(want, ":"))
		}
	}
}

// Go supports every suite in the table, and TLS 1.3 suites keep their standard names.
func TestCipherName(t *testing.T) {
	for _, s := range cipherSuites {
		if !slices.ContainsFunc(slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites()), func(c *tls.CipherSuite) bool { return c.ID == s.id }) {
			t.Errorf("Go has no %s", s.name)
		}
	}
	for _, tt := range []struct {
		id   uint16
		want string
		bits int
	}{
		{tls.TLS_AES_128_GCM_SHA256, "TLS_AES_128_GCM_SHA256", 128},
		{tls.TLS_CHACHA20_POLY1305_SHA256, "TLS_CHACHA20_POLY1305_SHA256", 256},
		{tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, "ECDHE-RSA-AES256-GCM-SHA384", 256},
	} {
		if name, bits := CipherName(tt.id); name != tt.want || bits != tt.bits {
			t.Errorf("%x: %s, %d, want %s, %d", tt.id, name, bits, tt.want, tt.bits)
		}
	}
}

// No cipher string causes a panic, and a suite excluded with ! cannot be enabled again.
func FuzzCiphers(f *testing.F) {
	f.Add("ECDH+AESGCM:DH+AESGCM:ECDH+AES256:!aNULL:!MD5:!DSS")
	f.Add("DEFAULT:-kRSA:+ECDHE @STRENGTH")
	f.Add("!:+:-+:@")
	f.Fuzz(func(t *testing.T, text string) {
		ids, _, err := parseCiphers(text)
		if err != nil && ids != nil {
			t.Fatalf("%q: %v and an error", text, ids)
		}
		if ids, _, _ := parseCiphers("!AESGCM:" + text); slices.Contains(ids, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256) {
			t.Fatalf("%q enabled a suite that ! had excluded", text)
		}
	})
}
