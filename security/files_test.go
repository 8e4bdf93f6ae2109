package security

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"qdrouter/internal/files/safefile"
	"qdrouter/security/certs/testca"
)

func TestProfileFilesMustBeRegularAndBounded(t *testing.T) {
	dir := t.TempDir()
	certFile, keyFile := testca.New(t, "CA").For(t, "a").Write(t, dir, "a")
	pipe, large := filepath.Join(dir, "pipe"), filepath.Join(dir, "large")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(large, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(large, safefile.Small+1); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{pipe: "is a pipe, not a regular file", large: "is larger than the limit"} {
		for attr, change := range map[string]func(*ProfileSettings){
			"certFile":           func(s *ProfileSettings) { s.CertFile = path },
			"privateKeyFile":     func(s *ProfileSettings) { s.PrivateKeyFile = path },
			"caCertFile":         func(s *ProfileSettings) { s.CACertFile = path },
			"uidNameMappingFile": func(s *ProfileSettings) { s.UIDNameMappingFile = path },
		} {
			s := ProfileSettings{CertFile: certFile, PrivateKeyFile: keyFile, Password: noPassword}
			change(&s)
			if faults := NewProfile(s).Faults(); len(faults) != 1 || faults[0].Attr != attr || !strings.Contains(faults[0].Text, want) {
				t.Errorf("%s = %s: faults %q, want %q", attr, path, faults, want)
			}
		}
	}
}

func TestSASLFilesMustBeRegular(t *testing.T) {
	dir := t.TempDir()
	pipe := filepath.Join(dir, "pipe.conf")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	_, _, confErr := findSASLConf(dir, "pipe")
	_, usersErr := (&credentialsFile{path: pipe, parse: parseUsers}).load()
	_, sasldbErr := newSASLDB(pipe, nil).load()
	for name, err := range map[string]error{"SASL configuration": confErr, "users file": usersErr, "sasldb": sasldbErr} {
		if err == nil || !strings.Contains(err.Error(), "not a regular file") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
