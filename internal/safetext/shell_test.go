package safetext

import "testing"

func TestShellWord(t *testing.T) {
	for name, want := range map[string]string{
		"broker/news.eu": "broker/news.eu", "": "''", "a b": "'a b'", "news/$sub/x": "'news/$sub/x'", "it's;": `'it'\''s;'`,
	} {
		if got := ShellWord(name); got != want {
			t.Errorf("ShellWord(%q) = %s, want %s", name, got, want)
		}
	}
}
