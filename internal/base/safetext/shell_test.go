package safetext

import "testing"

// The tools' tests pass such commands through real shells.
func TestCommandText(t *testing.T) {
	for name, want := range map[string]string{
		"broker/news.eu": "-n broker/news.eu", "": "-n ''", "a b": "-n 'a b'", "news/$sub/x": "-n 'news/$sub/x'", "it's;": `-n 'it'\''s;'`,
		"--version": "-n=--version", "-a b": "'-n=-a b'", "=a": "-n '=a'", "Zürich:b/Aufträge": "-n 'Zürich:b/Aufträge'", "注文": "-n '注文'",
	} {
		if got := NewCommand("x").Option("-n", name).String(); got != "x "+want {
			t.Errorf("the command for %q is %s, want x %s", name, got, want)
		}
	}
}

func TestFragileNameGetsNoCommand(t *testing.T) {
	const want = "# x -b h -n ... c (incomplete: a name has characters that are not safe to paste)"
	for _, name := range []string{"a\x00b", "a\t$(b)", "'\\\n1", "\xff", "\u202e", "é;id", "é b", "\u3164", "a\n", "a  b", "a,=b", "x://u:p@h"} {
		if got := NewCommand("x").Option("-n", name).FirstOption("-b", "h").Words("c").String(); got != want {
			t.Errorf("the command for %q is %s, want %s", name, got, want)
		}
	}
}
