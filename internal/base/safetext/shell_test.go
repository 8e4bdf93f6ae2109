package safetext

import "testing"

// The tools' tests pass such commands through real shells.
func TestCommandText(t *testing.T) {
	for name, want := range map[string]string{
		"broker/news.eu": "-n broker/news.eu", "": "-n ''", "a b": "-n 'a b'", "news/$sub/x": "-n 'news/$sub/x'", "it's;": `-n 'it'\''s;'`,
		"--version": "-n=--version", "-a b": "'-n=-a b'", "=a": "-n '=a'",
		"a\t$(b)": `-n "$(printf 'a\011\044\050b\051')"`, "'\\\n1": `-n "$(printf '\047\134\0121')"`, "\xff": `-n "$(printf '\377')"`,
		"\u202e": `-n "$(printf '\342\200\256')"`, "é": `-n "$(printf '\303\251')"`, "a\n": `-n "$(printf 'a')${IFS#??}"`,
		"a  b": `-n "$(printf 'a\040\040b')"`,
	} {
		if got := NewCommand("x").Option("-n", name).String(); got != "x "+want {
			t.Errorf("the command for %q is %s, want x %s", name, got, want)
		}
	}
}

func TestNameWithNULGetsNoCommand(t *testing.T) {
	const want = "# x cannot be given this name, because it contains a NUL character"
	if got := NewCommand("x").Option("-n", "a\x00b").FirstOption("-b", "h").Words("c").String(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
