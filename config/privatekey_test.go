package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestPastedPrivateKeyIsNotQuoted(t *testing.T) {
	data := strings.Repeat("c2VjcmV0", 8)
	for _, kind := range []string{"PRIVATE KEY", "EC PRIVATE KEY", "ENCRYPTED PRIVATE KEY"} {
		key := "-----BEGIN " + kind + "-----\n" + data + "\n-----END " + kind + "-----\n"
		for text, line := range map[string]int{
			key:                                     1,
			"roster {\n keyFile: " + key + "}\n":    2,
			"\nsite { name: s; key: " + key + "}\n": 2,
			"site {\n # key: " + key + "}\n":        2,
			"roster {\n keyFile: " + strings.ReplaceAll(key, "\n", " ") + "\n}\n": 2,
		} {
			_, own := Parse("a.conf", FormatConf, []byte(text))
			_, shared := ParseShared("a.conf", []byte(text))
			for _, err := range []error{own, shared, CheckSendable("a.conf", []byte(text))} {
				if want := fmt.Sprintf("a.conf:%d: %s", line, privateKeyFound); fmt.Sprint(err) != want {
					t.Errorf("%q: error %v, want %s", text, err, want)
				}
			}
			if c, _ := Parse("a.conf", FormatConf, []byte(text)); len(c.Warnings) > 0 {
				t.Errorf("%q: warnings %v", text, c.Warnings)
			}
		}
	}
}

func TestCommentMayHavePrivateKeyHeader(t *testing.T) {
	for _, text := range []string{
		"# The key file starts with -----BEGIN PRIVATE KEY-----\nrouter {\n id: A\n}\n",
		"router {\n id: A # -----BEGIN PRIVATE KEY-----\n}\n",
		"# -----BEGIN PRIVATE KEY-----\n# " + strings.Repeat("c2VjcmV0", 8) + "\n# -----END PRIVATE KEY-----\nrouter {\n id: A\n}\n",
	} {
		if _, err := Parse("a.conf", FormatConf, []byte(text)); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestPastedPrivateKeyIsNotQuotedFromJSONOrYAML(t *testing.T) {
	key := "-----BEGIN PRIVATE KEY----- " + strings.Repeat("c2VjcmV0", 8) + " -----END PRIVATE KEY-----"
	for name, text := range map[string]string{
		"a.json": `[["address", {"pattern": "a.#"}], ["roster", {"keyFile": "` + key + `"}]]`,
		"a.yaml": "- roster: {keyFile: '" + key + "'}\n",
	} {
		_, own := Parse(name, FormatOf(name), []byte(text))
		_, shared := ParseShared(name, []byte(text))
		for _, err := range []error{own, shared} {
			if want := name + ":1: " + privateKeyFound; fmt.Sprint(err) != want {
				t.Errorf("error %v, want %s", err, want)
			}
		}
	}
}
