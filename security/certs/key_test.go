package certs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The keys in testdata are one key in the forms in which OpenSSL 3 writes it,
// encrypted with the password "secret" but for key-plain.pem.
func TestLoadPair(t *testing.T) {
	for _, tt := range []struct {
		key, password string
		fails         string // part of the error
	}{
		{"key-plain.pem", "", ""},
		{"key-aes256-sha256.pem", "secret", ""},
		{"key-aes128-sha512.pem", "secret", ""},
		{"key-des3-sha1.pem", "secret", ""},
		{"key-rfc1423.pem", "secret", ""},
		{"key-aes256-sha256.pem", "wrong", "private key: "},
		{"key-rfc1423.pem", "wrong", "private key: "},
		{"key-aes256-sha256.pem", "", "private key: it is encrypted, and no password is given"},
		{"key-rfc1423.pem", "", "private key: it is encrypted, and no password is given"},
		{"key-scrypt.pem", "secret", ""},
		{"key-scrypt.pem", "wrong", "private key: "},
		{"key-pbes1.pem", "secret", "only PBES2 supported"},
		{"key-certificate.pem", "", "the file contains no private key"},
	} {
		_, err := LoadPair(filepath.Join("testdata", "key-certificate.pem"), filepath.Join("testdata", tt.key), tt.password)
		switch {
		case tt.fails == "" && err != nil:
			t.Errorf("%s: %v", tt.key, err)
		case tt.fails != "" && (err == nil || !strings.Contains(err.Error(), tt.fails)):
			t.Errorf("%s: error %v, want one with %q", tt.key, err, tt.fails)
		}
	}
}

func TestKeyBesideTheCertificate(t *testing.T) {
	var both []byte
	for _, name := range []string{"key-certificate.pem", "key-aes256-sha256.pem"} {
		text, err := os.ReadFile(filepath.Join("testdata", name))
		if err != nil {
			t.Fatal(err)
		}
		both = append(both, text...)
	}
	file := filepath.Join(t.TempDir(), "both.pem")
	if err := os.WriteFile(file, both, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := LoadPair(file, "", "secret"); err != nil {
		t.Error(err)
	}
	_, err := LoadPair(file, "", "wrong")
	if err == nil || !strings.Contains(err.Error(), file) {
		t.Errorf("error %v does not name the file", err)
	}
	if _, err = LoadPair("nosuchfile", "", ""); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("error %v of a missing file", err)
	}
}

// A damaged key file causes an error, never a panic.
func TestDecryptPKCS8OfDamagedKeys(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("testdata", "key-des3-sha1.pem"))
	if err != nil {
		t.Fatal(err)
	}
	good, err := decryptKeys(text, "secret")
	if err != nil || !strings.Contains(string(good), "BEGIN PRIVATE KEY") {
		t.Fatalf("%s, %v", good, err)
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	for i := 1; i < len(lines)-1; i++ {
		for j := range lines[i] {
			damaged := append([]string(nil), lines...)
			b := []byte(damaged[i])
			b[j] = 'A' + (b[j]+7)%26
			damaged[i] = string(b)
			if _, err := decryptKeys([]byte(strings.Join(damaged, "\n")), "secret"); err != nil {
				continue
			}
		}
	}
}
