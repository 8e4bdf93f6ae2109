package configtext

import (
	"math"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"

	"qdrouter/config"
)

var awkward = []string{
	"plain", `say "hi"`, `'single'`, `back\slash\`, `\u0041`, "a#b", "a #b", "#", "a; b: c", "}", "a }", "{", "{a}", "a {", "a,",
	"${HOME}", "$${HOME}", "${", "${user}", "$${user}", "${user}${X}", "two\nlines\n", "\r", "\ttab", " leading", "trailing ", " ", "\u00a0x\u00a0",
	"Zürich 東京 🚀", "\u2028\u0085\ufeff\U000e0001", "\x00\x1b\x7f", "yes", "No", "007", "null", "~", "1e3", "0x10", "2001-01-01", "<<", "- a", "a: b",
	"*a", "&a", "!a", "|", "%", "---", strings.Repeat("long text ", 50),
}

// checkRoundTrip writes a text in each place that has its own syntax, and reads it back.
func checkRoundTrip(t *testing.T, text string) {
	nested := map[string]any{"text": text, "list": []any{text, int64(7), 2.0, true, nil, []any{}}, "map": map[string]any{text: text, "empty": map[string]any{}}}
	f := File{Comments: []string{text}, Sections: []Section{
		{"router", []string{text}, []Attribute{{"metadata", text}, {"workerThreads", int64(3)}, {"timestampsInUTC", true}}},
		{"listener", nil, []Attribute{{"openProperties", nested}}},
		{"listener", nil, []Attribute{{"port", "1"}, {"openProperties", map[string]any{}}}},
		{"address", nil, []Attribute{{"pattern", "a." + text}}},
		{"policy", nil, nil},
		{"vhost", nil, []Attribute{{"hostname", "v"}, {"groups", map[string]any{"$default": map[string]any{"ignored": text}}}}},
		{"topic", nil, []Attribute{{"name", "t"}, {"redeliveryDelay", int64(5)}, {"redeliveryDelayMultiplier", 1.5}}},
		{"subscription", nil, []Attribute{{"name", "t::s"}, {"selector", "a = '" + strings.ReplaceAll(text, "'", "''") + "'"}}},
	}}
	for name, write := range map[string]func() ([]byte, error){"f.conf": f.Conf, "f.yaml": f.YAML} {
		for _, f.ExpandsEnv = range []bool{false, true} {
			data, err := write()
			path := filepath.Join(t.TempDir(), name)
			if err != nil || os.WriteFile(path, data, 0o600) != nil {
				t.Fatalf("%q in %s: %v", text, name, err)
			}
			var options config.Options
			if f.ExpandsEnv {
				options.LookupEnv = func(string) (string, bool) { return "expanded", true }
			}
			c, err := config.LoadWith(path, options)
			if err != nil {
				t.Fatalf("%q: %v\n%s", text, err, data)
			}
			for i, s := range f.Sections {
				for _, a := range s.Attributes {
					if got := c.Entities[i].Attrs[a.Name]; !reflect.DeepEqual(got, a.Value) {
						t.Errorf("%s of %s in %s: got %#v, want %#v\n%s", a.Name, s.Type, name, got, a.Value, data)
					}
				}
			}
		}
	}
}

func FuzzValuesAreReadBackAsGiven(f *testing.F) {
	for _, text := range awkward {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if text != "" && text != "empty" && utf8.ValidString(text) && len(text) < 1000 {
			checkRoundTrip(t, text)
		}
	})
}

func TestValueThatAFormatLacksIsAnError(t *testing.T) {
	for _, c := range []struct {
		value      any
		conf, yaml string
	}{
		{"", "attribute x of listener 'l': the conf format has no empty values; use --format yaml", ""},
		{[]any{"a"}, "use --format yaml", ""},
		{map[string]any{"a": math.NaN()}, "the number NaN", "the number NaN"},
	} {
		f := File{Sections: []Section{{"listener", nil, []Attribute{{"name", "l"}, {"x", c.value}}}}}
		check := func(write func() ([]byte, error), want string) {
			if _, err := write(); (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
				t.Errorf("%#v: got the error %v, want %q", c.value, err, want)
			}
		}
		check(f.Conf, c.conf)
		check(f.YAML, c.yaml)
	}
}
