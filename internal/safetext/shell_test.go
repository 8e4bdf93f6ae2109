package safetext

import "testing"

func TestShellWord(t *testing.T) {
	for name, want := range map[string]string{
		"broker/news.eu": "broker/news.eu", "": "''", "a b": "'a b'", "news/$sub/x": "'news/$sub/x'", "it's;": `'it'\''s;'`,
		"a\t$(b)": `$'a\011$(b)'`, "'\\\n1": `$'\047\134\0121'`, "\xff": `$'\377'`, "\u202e": `$'\342\200\256'`, "é": "'é'",
	} {
		if got := ShellWord(name); got != want {
			t.Errorf("ShellWord(%q) = %s, want %s", name, got, want)
		}
	}
}
