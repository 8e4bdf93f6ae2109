package safetext

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestTruncateKeepsCharactersWhole(t *testing.T) {
	const text = "aé注😀z"
	for n := range len(text) + 2 {
		got := Truncate(text, n)
		_, next := utf8.DecodeRuneInString(text[len(got):])
		if !utf8.ValidString(got) || len(got) > n || !strings.HasPrefix(text, got) || (next > 0 && len(got)+next <= n) {
			t.Errorf("Truncate(%q, %d) = %q", text, n, got)
		}
	}
	if got := Truncate(strings.Repeat("\x80", 20), 10); len(got) != 10 {
		t.Errorf("20 continuation bytes were truncated to %d, want 10", len(got))
	}
}

func TestEscape(t *testing.T) {
	for text, want := range map[string]string{
		`plain \ é 注文 שלום 😀 ` + "\ufffd": `plain \ é 注文 שלום 😀 ` + "\ufffd",
		"a\nb\tc\x1b[2J\x7f\u009b":        `a\x0ab\x09c\x1b[2J\x7f\x9b`,
		"abc\u202edef\u2066\u200b\ufeff":  `abc\u202edef\u2066\u200b\ufeff`,
		"\u00ad\u2028\u3164\U000e0041":    `\xad\u2028\u3164\U000e0041`,
		"a\xff\xe6\xb3z":                  `a\xff\xe6\xb3z`,
	} {
		if got := Escape(text); got != want {
			t.Errorf("Escape(%q) = %q, want %q", text, got, want)
		}
	}
	if got, want := EscapeLines("a\n\tb\r\u202e"), "a\n\tb"+`\x0d\u202e`; got != want {
		t.Errorf("EscapeLines = %q, want %q", got, want)
	}
}

func TestRedactURL(t *testing.T) {
	for url, want := range map[string]string{
		"http://host:4318/v1":          "http://host:4318/v1",
		"http://user@host:4318":        "http://user@host:4318",
		"http://user:pw@host:4318/v1":  "http://user:*******@host:4318/v1",
		"user:pw@host":                 "user:*******@host",
		"user:p://w@host":              "user:*******@host",
		"htp://user:1/ #%zz@x@host:12": "htp://user:*******@host:12",
		"http://u:p?w@host/?key=k":     "http://u:*******@host/?*******",
		"/a:b@c?key=k":                 "/a:b@c?*******",
		"a@b://c":                      "a@b://c",
	} {
		if got := RedactURL(url); got != want {
			t.Errorf("RedactURL(%q) = %q, want %q", url, got, want)
		}
	}
}

func TestRedactURLs(t *testing.T) {
	for text, want := range map[string]string{
		"to 'http://u:pw@h:1/a@b' and amqp://:x@y,amqps://v:p@w@z": "to 'http://u:*******@h:1/a@b' and amqp://:*******@y,amqps://v:*******@z",
		"http://me@example.org:p/w#@h":                             "http://me@example.org:*******@h",
		"amqp://h:5672/user@realm":                                 "",
		"amqp://[::1]:5672/user@realm":                             "",
		"amqp://h/a:b@c":                                           "",
		"amqp://h:5672 user=a@b":                                   "",
		"amqp://user@h:5672":                                       "",
	} {
		if want == "" {
			want = text
		}
		if got := RedactURLs(text); got != want {
			t.Errorf("RedactURLs(%q) = %q, want %q", text, got, want)
		}
	}
}

func TestIsSecretName(t *testing.T) {
	for name := range strings.FieldsSeq("password saslPassword SASL_PASSWORD saslPasswords saslPasword saslPassowrd passcode saslPasseordText saslPasseord saslPasdword saslPasssord saslOassqord passwd pwd saslPass passphrase api-token") {
		if !IsSecretName(name) {
			t.Errorf("%q is not recognized as a secret", name)
		}
	}
	for name := range strings.FieldsSeq("saslUsername passwordFile passengers transport keyword host") {
		if IsSecretName(name) {
			t.Errorf("%q is taken for a secret", name)
		}
	}
}
