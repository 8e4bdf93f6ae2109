package security

import "testing"

// What a log-in by PLAIN costs the router, with a file that qdusers made: of one who comes back, and of
// who guesses.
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
