package security

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// Verifiers of the password "pencil" made with the salts of RFC 7677 and RFC 5802.
const (
	pencil256 = "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU="
)

// saslDir makes a directory with the SASL configuration x.conf.
func saslDir(t *testing.T, lines ...string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "x.conf"), []byte(strings.Join(lines, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// withUser is a configuration with one user, alice, in a text file.
func withUser(t *testing.T, lines ...string) string {
	t.Helper()
	return saslDir(t, append(lines, "credentials_file: "+usersOf(t, "alice:secret\n"))...)
}

// usersOf writes a users file.
func usersOf(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func load(t *testing.T, dir string) *SASL {
	t.Helper()
	s, _, err := LoadSASL(dir, "x", "")
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// verify checks a password as PLAIN does, without the throttle.
func (u *userDirectory) verify(user, password string) error {
	if !u.findAccount(user).verifyPassword(password) {
		return u.loginError(user)
	}
	return nil
}

// CFG M4, M14, M10.
func TestOffer(t *testing.T) {
	all := withUser(t)
	packaged := withUser(t, "pwcheck_method: auxprop", "auxprop_plugin: sasldb",
		"mech_list: ANONYMOUS DIGEST-MD5 EXTERNAL PLAIN", "sql_select: dummy select")
	verifiers := saslDir(t, "credentials_file: "+usersOf(t, "alice:secret\ncarol:"+pencil256))
	tests := []struct {
		name, dir string
		listener  ListenerSettings
		want      string
		refusal   string // a part of it
	}{
		{"no file: only mechanisms without a password", t.TempDir(), ListenerSettings{}, "ANONYMOUS", ""},
		{"no file and authentication", t.TempDir(), ListenerSettings{AuthenticatePeer: true}, "", "neither a usersFile nor a SASL configuration file"},
		{"no mech_list: strongest first", all, ListenerSettings{}, "SCRAM-SHA-512 SCRAM-SHA-256 SCRAM-SHA-1 PLAIN ANONYMOUS", ""},
		{"DIGEST-MD5 on request", all, ListenerSettings{SASLMechanisms: "DIGEST-MD5 PLAIN"}, "DIGEST-MD5 PLAIN", ""},
		{"only mechanisms that every user supports", verifiers, ListenerSettings{}, "SCRAM-SHA-256 PLAIN ANONYMOUS", ""},
		{"order of mech_list", packaged, ListenerSettings{}, "ANONYMOUS DIGEST-MD5 PLAIN", ""},
		{"authentication", packaged, ListenerSettings{AuthenticatePeer: true}, "DIGEST-MD5 PLAIN", ""},
		{"saslMechanisms", packaged, ListenerSettings{SASLMechanisms: "PLAIN EXTERNAL"}, "PLAIN", ""},
		{"case of saslMechanisms", packaged, ListenerSettings{SASLMechanisms: " plain\tanonymous"}, "ANONYMOUS PLAIN", ""},
		{"nothing in common", packaged, ListenerSettings{SASLMechanisms: "SCRAM-SHA-256"}, "", ""},
		{"required but unavailable", packaged, ListenerSettings{SASLMechanisms: "SCRAM-SHA-256", AuthenticatePeer: true}, "", "saslMechanisms is SCRAM-SHA-256"},
		{"EXTERNAL alone and authentication", packaged, ListenerSettings{SASLMechanisms: "EXTERNAL", AuthenticatePeer: true}, "", "EXTERNAL needs an sslProfile"},
		{"ANONYMOUS does not authenticate", packaged, ListenerSettings{SASLMechanisms: "ANONYMOUS", AuthenticatePeer: true}, "", "authentication is required"},
		{"GSSAPI alone is not open to all", all, ListenerSettings{SASLMechanisms: "GSSAPI"}, "", "this version lacks GSSAPI; it has "},
		{"GSSAPI in mech_list", withUser(t, "mech_list: ANONYMOUS GSSAPI"), ListenerSettings{AuthenticatePeer: true}, "", "this version lacks GSSAPI; it has "},
		{"GSSAPI among others", packaged, ListenerSettings{SASLMechanisms: "GSSAPI PLAIN", AuthenticatePeer: true}, "PLAIN", ""},
		{"mech_list without ANONYMOUS", withUser(t, "mech_list: plain"), ListenerSettings{}, "PLAIN", ""},
		{"empty mech_list", withUser(t, "mech_list:"), ListenerSettings{}, "", ""},
		{"saslauthd", saslDir(t, "pwcheck_method: saslauthd"), ListenerSettings{}, "ANONYMOUS", ""},
		{"saslauthd and authentication", saslDir(t, "pwcheck_method: saslauthd"), ListenerSettings{AuthenticatePeer: true}, "", "names no credentials"},
		{"another auxprop", saslDir(t, "auxprop_plugin: sql"), ListenerSettings{}, "ANONYMOUS", ""},
		{"TLS", all, ListenerSettings{SSLProfile: "p"}, "SCRAM-SHA-512 SCRAM-SHA-256 SCRAM-SHA-1 PLAIN ANONYMOUS", ""},
		{"TLS and EXTERNAL", all, ListenerSettings{SSLProfile: "p", SASLMechanisms: "plain external", AuthenticatePeer: true}, "EXTERNAL PLAIN", ""},
		{"TLS required, no profile", all, ListenerSettings{RequireSSL: true}, "SCRAM-SHA-512 SCRAM-SHA-256 SCRAM-SHA-1 PLAIN ANONYMOUS", "encryption is required"},
		{"encryption required", all, ListenerSettings{RequireEncryption: true}, "SCRAM-SHA-512 SCRAM-SHA-256 SCRAM-SHA-1 PLAIN ANONYMOUS", "encryption is required"},
		{"authentication service", all, ListenerSettings{SASLPlugin: "kc"}, "SCRAM-SHA-512 SCRAM-SHA-256 SCRAM-SHA-1 PLAIN ANONYMOUS", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := load(t, tt.dir)
			if got := strings.Join(s.offeredMechanisms(tt.listener), " "); got != tt.want {
				t.Errorf("offered %q, want %q", got, tt.want)
			}
			got := s.Refusal(tt.listener)
			if (tt.refusal == "") != (got == "") || !strings.Contains(got, tt.refusal) {
				t.Errorf("refusal %q, want one with %q", got, tt.refusal)
			}
		})
	}
}

// CFG M10, M14: unsupported settings are reported at load time.
func TestWarnings(t *testing.T) {
	tests := []struct {
		name, dir string
		want      string
	}{
		{"quiet", withUser(t, "mech_list: PLAIN ANONYMOUS", "sql_select: x", "keytab: y"), ""},
		{"unknown mechanism", withUser(t, "mech_list: PLAIN GSSAPI"), "SASL mechanism GSSAPI in"},
		{"saslauthd", saslDir(t, "pwcheck_method: saslauthd"), "pwcheck_method saslauthd"},
		{"missing sasldb", saslDir(t, "sasldb_path: /nonexistent/sasldb"), "/nonexistent/sasldb"},
		{"missing file", t.TempDir(), "x.conf not found"},
	}
	for _, tt := range tests {
		_, faults, err := LoadSASL(tt.dir, "x", "")
		got := ""
		for _, f := range faults {
			got += f.Text + "\n"
		}
		if err != nil || !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: warnings %q, error %v, want one with %q", tt.name, got, err, tt.want)
		}
	}
	s := load(t, t.TempDir())
	got := s.Warnings(ListenerSettings{SASLMechanisms: "PLAIN gssapi"})
	if len(got) != 1 || !strings.Contains(got[0], "GSSAPI") {
		t.Errorf("listener warnings %q, want one about GSSAPI", got)
	}
}

func TestUnreadableConfigurationIsAnError(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "x.conf"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, _, err := LoadSASL(dir, "x", ""); err == nil {
		t.Error("a directory in place of the file is accepted, want an error")
	}
}

// CFG M7: the realm is what follows `@`, or the host's name.
func TestSASLDBRealms(t *testing.T) {
	path := filepath.Join(t.TempDir(), "sasldb")
	sasldbOf(t, path, hashFileOf(binary.LittleEndian,
		"bob\x00vm\x00userPassword", "bobpw",
		"carol\x00vm.example.com\x00userPassword", "carolpw",
		"alice\x00domain.com\x00userPassword", "secret",
		"dave\x00vm\x00cmusaslsecretOTP", "otp",
		"erin\x00vm\x00userPassword", ""))
	u := userDirectory{[]credentialStore{newSASLDB(path, []string{"vm", "vm.example.com"})}}
	tests := []struct {
		user, password string
		ok             bool
	}{
		{"bob", "bobpw", true},
		{"bob@vm", "bobpw", true},
		{"carol", "carolpw", true},
		{"alice@domain.com", "secret", true},
		{"alice", "secret", false},
		{"bob@domain.com", "bobpw", false},
		{"bob", "bobpw ", false},
		{"bob", "", false},
		{"dave", "otp", false},
		{"erin", "", false},
		{"", "", false},
		{"bob\x00vm", "bobpw", false},
	}
	for _, tt := range tests {
		if err := u.verify(tt.user, tt.password); (err == nil) != tt.ok {
			t.Errorf("verify(%q, %q) = %v, want success %v", tt.user, tt.password, err, tt.ok)
		}
	}
}

// CFG M16.
func TestCredentialsFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "users")
	sasldbOf(t, path, []byte("# users\n\nbob: pass:word \r\ncarol@example.com:"+pencil256+"\n"))
	u := userDirectory{[]credentialStore{newUsersFile(path)}}
	tests := []struct {
		user, password string
		ok             bool
	}{
		{"bob", " pass:word ", true},
		{"bob", "pass:word", false},
		{"carol@example.com", "pencil", true},
		{"carol@example.com", "Pencil", false},
		{"carol@example.com", pencil256, false},
	}
	for _, tt := range tests {
		if err := u.verify(tt.user, tt.password); (err == nil) != tt.ok {
			t.Errorf("%q with %q: %v, want %v", tt.user, tt.password, err, tt.ok)
		}
	}
	for _, bad := range []string{"bob", ":secret", "bob:", "bob:a\nbob:b",
		"bob:SCRAM-SHA-256$", "bob:SCRAM-SHA-1" + strings.TrimPrefix(pencil256, "SCRAM-SHA-256"),
		"bob:" + strings.Replace(pencil256, "4096", "0", 1),
		"bob:" + strings.Replace(pencil256, "4096", "99999999", 1),
	} {
		if _, err := parseUsers([]byte(bad)); err == nil {
			t.Errorf("no error for %q", bad)
		}
	}
}

// CFG M15, M16: credentials are read again when they change, and a user that was
// removed stays out even when the new file cannot be read.
func TestReload(t *testing.T) {
	path := filepath.Join(t.TempDir(), "users")
	stamp := time.Unix(1e9, 0)
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		stamp = stamp.Add(time.Second)
		if err := os.Chtimes(path, stamp, stamp); err != nil {
			t.Fatal(err)
		}
	}
	u := userDirectory{[]credentialStore{newUsersFile(path)}}
	check := func(what, user, password string, ok bool) {
		t.Helper()
		if err := u.verify(user, password); (err == nil) != ok {
			t.Errorf("%s: verify(%q, %q) = %v, want success %v", what, user, password, err, ok)
		}
	}
	check("before there is a file", "alice", "secret", false)
	write("alice:secret\n")
	check("first contents", "alice", "secret", true)
	check("unchanged", "alice", "secret", true)
	write("alice:Secret\n")
	check("changed, same size", "alice", "secret", false)
	check("changed, same size", "alice", "Secret", true)
	for begin := (time.Time{}); time.Since(begin) > mtimeGranularity; { // file timestamps have a granularity of several milliseconds
		begin = time.Now()
		stamp = begin.Add(-time.Second)
		write("alice:secret\n")
		check("of now", "alice", "secret", true)
	}
	stamp = stamp.Add(-time.Second)
	write("alice:SECRET\n")
	check("changed in the same moment", "alice", "SECRET", true)
	write("nonsense")
	check("broken", "alice", "Secret", false)
	if err := u.verify("alice", "Secret"); !strings.Contains(err.Error(), "line 1") {
		t.Errorf("broken file: error %v does not name the line", err)
	}
	write("alice:Secret\n")
	check("repaired", "alice", "Secret", true)
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	check("removed", "alice", "Secret", false)
}

// Errors are for the log and hold no password.
func TestErrorsHoldNoPassword(t *testing.T) {
	path := filepath.Join(t.TempDir(), "users")
	for _, text := range []string{"alice:hunter2\n", "alice:hunter2\nalice:hunter2\n", "alice:SCRAM-SHA-256$hunter2\n"} {
		sasldbOf(t, path, []byte(text))
		u := userDirectory{[]credentialStore{newUsersFile(path)}}
		if err := u.verify("alice", "wrong-hunter2"); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("contents %q: error %v", text, err)
		}
	}
}

// One store that cannot be read does not lock out the users of another.
func TestOneOfTwoStores(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "users")
	sasldbOf(t, path, []byte("alice:secret\n"))
	u := userDirectory{[]credentialStore{newSASLDB(filepath.Join(dir, "none"), []string{"vm"}), newUsersFile(path)}}
	if err := u.verify("alice", "secret"); err != nil {
		t.Error(err)
	}
	if err := u.verify("bob", "secret"); err == nil || !strings.Contains(err.Error(), "none") {
		t.Errorf("error %v does not name the missing file", err)
	}
}

// CFG M11.
func TestClientMechanisms(t *testing.T) {
	tests := []struct {
		name string
		c    ConnectorSettings
		want []string
	}{
		{"no credentials", ConnectorSettings{}, []string{"ANONYMOUS"}},
		{"credentials", ConnectorSettings{Username: "u", Password: "p"}, slices.Concat(passwordMechanisms, []string{"ANONYMOUS"})},
		{"password alone", ConnectorSettings{Password: "p"}, []string{"ANONYMOUS"}},
		{"saslMechanisms", ConnectorSettings{SASLMechanisms: "plain", Username: "u", Password: "p"}, []string{"PLAIN"}},
		{"saslMechanisms without credentials", ConnectorSettings{SASLMechanisms: "PLAIN"}, nil},
		{"EXTERNAL without TLS", ConnectorSettings{SASLMechanisms: "EXTERNAL"}, nil},
		{"TLS", ConnectorSettings{TLS: true, Username: "u", Password: "p"}, supportedMechanisms},
	}
	for _, tt := range tests {
		var got []string
		for _, m := range ClientMechanisms(tt.c) {
			got = append(got, m.Name())
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}

// SEC 4.8: only a saslConfigDir without its file closes the listeners, whatever the variable names.
func TestMissingSASLConfiguration(t *testing.T) {
	dir := t.TempDir()
	t.Setenv(EnvSASLPath, dir)
	for configured, want := range map[string]bool{dir: true, "": false} {
		s, _, err := LoadSASL(configured, "qdrouterd", "")
		if err != nil || s.SetsUpPasswords(ListenerSettings{}) != want {
			t.Errorf("saslConfigDir %q: error %v, or a login is not required: %t", configured, err, !want)
		}
	}
}
