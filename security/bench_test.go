package security

import "testing"

// Measures a PLAIN login against a file written by qdusers, for a returning user and for a wrong password.
func BenchmarkPlain(b *testing.B) {
	path := b.TempDir() + "/users"
	if err := AddUser(path, "alice", "secret"); err != nil {
		b.Fatal(err)
	}
	u := userDirectory{[]credentialStore{newUsersFile(path)}}
	for _, password := range []string{"secret", "guess"} {
		b.Run(password, func(b *testing.B) {
			for b.Loop() {
				if u.findAccount("alice").verifyPassword(password) != (password == "secret") {
					b.Fatal("misjudged")
				}
			}
		})
	}
}
