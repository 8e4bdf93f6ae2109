package security

import (
	"os"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp/sasl"
)

// logIn runs one SASL exchange, and returns nil if the server refuses it.
func logIn(t *testing.T, s *SASL, mechanism, user, password string) *Login {
	t.Helper()
	s.throttle = newLoginThrottle()
	peer := &Peer{}
	defer peer.Leave()
	server := sasl.NewServer(s.Offer(ListenerSettings{}, peer))
	client := sasl.NewClient(ClientMechanisms(ConnectorSettings{SASLMechanisms: mechanism, Username: user, Password: password}))
	const frameHeader = 8
	for frame := server.Start(nil); ; {
		answer, done, err := client.Frame(frame[frameHeader:], nil)
		if err != nil {
			return nil
		} else if done {
			return peer.Login()
		}
		frame, _, _ = server.Frame(answer[frameHeader:], nil)
	}
}

// SEC 4.10, 4.11
func TestLoginsFollowTheUsersFile(t *testing.T) {
	keys, _ := formatUserLine("ann", "old")
	other, _ := formatUserLine("ann", "new")
	write := func(text string) func(string) error {
		return func(path string) error { return os.WriteFile(path, []byte(text), 0o600) }
	}
	change := func(password string) func(string) error {
		return func(path string) error { return ChangeUser(path, "ann", password) }
	}
	rotate := func(path string) error { return RotatePassword(path, "ann", "new") }
	drop := func(path string) error { return DropFormerPassword(path, "ann") }
	replaceOwnLine := func(path string) error {
		data, _ := os.ReadFile(path)
		_, former, _ := strings.Cut(string(data), "\n")
		return write(other + former)(path)
	}
	type edits = []func(path string) error
	for _, tt := range []struct {
		name  string
		edits edits
		stays bool   // the login with the password old
		valid string // the passwords that log in afterwards
	}{
		{"another user is added", edits{func(path string) error { return AddUser(path, "bob", "x") }}, true, "old"},
		{"the only user is removed", edits{func(path string) error { return RemoveUser(path, "ann") }}, false, ""},
		{"a new password", edits{change("new")}, false, "new"},
		{"the same password", edits{change("old")}, true, "old"},
		{"the former password is kept", edits{rotate}, true, "old new"},
		{"and dropped", edits{rotate, drop}, false, "new"},
		{"and restored", edits{rotate, change("old")}, true, "old"},
		{"and the entry is replaced by hand", edits{rotate, replaceOwnLine}, false, "new"},
		{"an empty file", edits{write("\n")}, true, ""},
		{"a damaged file", edits{write("x")}, true, ""},
		{"no file", edits{os.Remove}, true, ""},
	} {
		for _, entry := range []string{keys, "ann:old\n"} {
			path := usersOf(t, entry)
			s, _, _ := LoadSASL(t.TempDir(), "x", path)
			logins := map[string]*Login{sasl.Plain: logIn(t, s, sasl.Plain, "ann", "old"), preferredSCRAM: logIn(t, s, preferredSCRAM, "ann", "old")}
			for _, edit := range tt.edits {
				if err := edit(path); err != nil {
					t.Fatal(err)
				}
			}
			for mechanism, login := range logins {
				err := s.LoginCheck()(login)
				valid := slices.DeleteFunc([]string{"old", "new"}, func(password string) bool { return logIn(t, s, mechanism, "ann", password) == nil })
				if (err == nil) != tt.stays || strings.Join(valid, " ") != tt.valid {
					t.Errorf("%s, %s, %.10q: the login gets %v and %q are valid, want to stay %t and %q", tt.name, mechanism, entry, err, valid, tt.stays, tt.valid)
				}
			}
		}
	}
}

// SEC 4.11
func TestDroppingEndsOnlyTheLoginsWithTheFormerPassword(t *testing.T) {
	for _, mechanism := range []string{sasl.Plain, preferredSCRAM} {
		path := usersOf(t, "ann:"+pencil256+"\n")
		s, _, _ := LoadSASL(t.TempDir(), "x", path)
		if err := RotatePassword(path, "ann", "new"); err != nil {
			t.Fatal(err)
		}
		former, cached, current := logIn(t, s, mechanism, "ann", "pencil"), logIn(t, s, mechanism, "ann", "pencil"), logIn(t, s, mechanism, "ann", "new")
		if err := DropFormerPassword(path, "ann"); err != nil {
			t.Fatal(err)
		}
		if check := s.LoginCheck(); check(former) == nil || check(cached) == nil || check(current) != nil {
			t.Errorf("%s: the former password gets %v and %v, and the new one %v", mechanism, check(former), check(cached), check(current))
		}
	}
}
