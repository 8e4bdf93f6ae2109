package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestExpandEnvironment(t *testing.T) {
	environment := map[string]string{"ID": "A", "EMPTY": "", "SIZE": "64K", "TRICKY": "a\"\\ # ${ID}\n}", "user": "root", "LATIN": "\xe9"}
	options := Options{LookupEnv: func(name string) (string, bool) { value, set := environment[name]; return value, set }}
	for _, tt := range []struct{ name, text, want, err string }{
		{"c.conf", "router { id: r-${ID}-${ID} }", "router(id=r-A-A)", ""},
		{"c.yaml", "listener:\n  maxFrameSize: ${SIZE}", "listener(maxFrameSize=65536)", ""},
		{"c.json", `[["router", {"metadata": "${UNSET:-x} ${EMPTY:-y} ${ID:-z} [${EMPTY}]"}]]`, "router(metadata=x y A [])", ""},
		{"c.conf", "router { metadata: $${ID} $ID $$ }", "router(metadata=${ID} $ID $$)", ""},
		{"c.conf", "router { metadata: ${TRICKY} }", "router(metadata=a\"\\ # ${ID}\n})", ""},
		{"c.conf", "# ${UNSET}\nrouter { id: A } # ${UNSET}", "router(id=A)", ""},
		{"c.conf", `vhost { hostname: h; groups: {"$default": {"sources": ["${ID}.${user}"]}} }`, `vhost(groups={"$default":{"sources":["A.${user}"]}} hostname=h)`, ""},
		{"c.conf", "queue {\n name: ${UNSET}\n}", "", "c.conf:2: queue name: the environment variable UNSET is not set; set it, or write ${UNSET:-default}"},
		{"c.conf", "router { id: ${LATIN} }", "", "c.conf:1: router id: the environment variable LATIN is not valid UTF-8"},
		{"c.conf", "connector {\n saslPassword: top${secret\n}", "",
			`c.conf:2: connector saslPassword: "${" starts neither ${NAME} nor ${NAME:-default}; write "$${" for the characters themselves`},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, tt.name)
		if err := os.WriteFile(path, []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := LoadWith(path, options)
		gotErr := ""
		if err != nil {
			gotErr = strings.ReplaceAll(err.Error(), dir+"/", "")
		}
		if got := summary(c); got != tt.want || gotErr != tt.err || len(c.Warnings) > 0 {
			t.Errorf("%s\n got %q, error %q, warnings %q\nwant %q, error %q", tt.text, got, gotErr, c.Warnings, tt.want, tt.err)
		}
	}
}

// A variable in a password is text, unless it names a file that exists. A prefix that is written in the file keeps its meaning.
func TestExpandedPassword(t *testing.T) {
	dir := t.TempDir()
	secret := filepath.Join(dir, "secret")
	if err := os.WriteFile(secret, []byte("from the file\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("OTHER", "from the other variable")
	for _, tt := range []struct {
		written, value, want string
		warns                bool
	}{
		{"${V}", "plain", "plain", false},
		{"${V}", "", "", false},
		{"${V}", "pass:word", "pass:word", false},
		{"${V}", "literal:word", "literal:word", false},
		{"${V}", "env:OTHER", "env:OTHER", false},
		{"${V}", "file:" + secret, "from the file", false},
		{"${V}", "file:" + secret + ".missing", "file:" + secret + ".missing", true},
		{"pass:${V}", "file:" + secret, "file:" + secret, false},
		{"fi${V}", "le:" + secret, "file:" + secret, false},
		{"${V}", Mask, Mask, false},
		{"pa${V}", "ss:word", "pass:word", false},
		{"${V}:OTHER", "env", "env:OTHER", false},
		{"pass:${V}", "pass:word", "pass:word", false},
		{"file:${V}", secret, "from the file", false},
		{"env:${V}", "OTHER", "from the other variable", false},
		{"${V:-env:OTHER}", "", "from the other variable", false},
		{"${V:-word}", "", "word", true},
		{"pass:word", "", "word", true},
	} {
		path := filepath.Join(dir, "c.conf")
		text := "sslProfile {\n name: p\n password: " + tt.written + "\n}\nconnector {\n saslPassword: " + tt.written + "\n}\n"
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := LoadWith(path, Options{LookupEnv: func(string) (string, bool) { return tt.value, true }})
		if err != nil {
			t.Fatal(err)
		}
		missing := strings.HasSuffix(tt.value, ".missing") // it is watched; see the next test
		for _, e := range []*Entity{c.Of("sslProfile")[0], c.Of("connector")[0]} {
			if got, warnings, err := e.Password(); got != tt.want || (len(warnings) > 0) != tt.warns || err != nil || e.PasswordFile() != "" && tt.want != "from the file" && !missing {
				t.Errorf("%s with %s and V=%s: %q, %v, %v, want %q", e.Type.Name, tt.written, tt.value, got, warnings, err, tt.want)
			}
		}
	}
}

func TestPasswordFileOfAVariableAppearsLater(t *testing.T) {
	path, secret := filepath.Join(t.TempDir(), "c.conf"), filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(path, []byte("sslProfile {\n name: p\n password: ${V}\n}\nconnector {\n saslPassword: ${V}\n}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := LoadWith(path, Options{LookupEnv: func(string) (string, bool) { return "file:" + secret, true }})
	if err != nil {
		t.Fatal(err)
	}
	profile := c.Of("sslProfile")[0]
	if got := profile.PasswordFile(); got != secret {
		t.Errorf("the profile watches %q, want %q", got, secret)
	}
	updated, _, _ := Normalize(profile.Type, map[string]any{"name": "p", "password": Mask})
	updated.KeepSecrets(profile)
	for _, want := range []string{"file:" + secret, "late"} {
		for _, e := range []*Entity{profile, updated, c.Of("connector")[0]} {
			if got, _, err := e.Password(); got != want || err != nil {
				t.Errorf("%s: %q, %v, want %q", e.Type.Name, got, err, want)
			}
		}
		if err := os.WriteFile(secret, []byte("late"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
