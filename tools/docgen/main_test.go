package main

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"qdrouter/config"
)

const root = "../.."

// The committed files match docgen's output.
func TestDocumentsAreUpToDate(t *testing.T) {
	files, err := generate(root)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		got, err := os.ReadFile(filepath.Join(root, name))
		if err != nil || string(got) != want {
			t.Errorf("%s is not up to date (%v): run make docs", name, err)
		}
	}
	for _, folder := range generatedDirs {
		present, err := filepath.Glob(filepath.Join(root, folder, "*.*"))
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range present {
			if name := folder + "/" + filepath.Base(path); files[name] == "" {
				t.Errorf("%s has no source any more: run make docs", name)
			}
		}
	}
}

// An attribute has a row on its type's page, or that page names it and links to the page with the row.
func TestEveryAttributeHasARow(t *testing.T) {
	pages := referencePages()
	reference := regexp.MustCompile(`(?m)^A \w+ also has these \[.*\]\((.*)#attributes\): (.*)$`)
	for _, typ := range config.Types() {
		page := pages["docs/reference/"+pageName(typ)]
		for _, a := range typ.AllAttributes() {
			described := page
			for _, m := range reference.FindAllStringSubmatch(page, -1) {
				if strings.Contains(m[2], "`"+a.Name+"`") {
					described = pages["docs/reference/"+m[1]]
				}
			}
			if !strings.Contains(described, "\n| `"+a.Name+"` | "+typeText(a)+" | "+defaultText(a)+" |") {
				t.Errorf("%s: no row for %s", pageName(typ), a.Name)
			}
		}
		for line := range strings.Lines(page) {
			if strings.HasPrefix(line, "|") && strings.Count(line, "|")-strings.Count(line, `\|`) != 8 &&
				strings.Count(line, "|")-strings.Count(line, `\|`) != 4 {
				t.Errorf("%s: a row has a different width: %s", pageName(typ), line)
			}
		}
	}
}

func TestSharedSettingsAreDescribedOnce(t *testing.T) {
	reference := strings.Join(slices.Collect(maps.Values(referencePages())), "")
	for entityType, name := range map[string]string{"queue": "maxCount", "topic": "slowSubscriberPolicy"} {
		description := config.TypeByName(entityType).Attribute(name).Description
		for where, text := range map[string]string{"the reference": reference, "the man page": confPage()} {
			if n := strings.Count(text, description[1:40]); n != 1 {
				t.Errorf("%s describes %s %d times, want once", where, name, n)
			}
		}
	}
}

func TestEveryOperationHasARow(t *testing.T) {
	page := operationsPage()
	for _, typ := range config.Types() {
		for _, op := range typ.Operations {
			if !strings.Contains(page, "\n| "+op+" |") {
				t.Errorf("no row for %s of %s", op, typ.Name)
			}
		}
	}
}

func TestRoffEscapes(t *testing.T) {
	for text, want := range map[string]string{
		`a\b`:     `a\eb`,
		"--help":  `\-\-help`,
		".TH x":   `\&.TH x`,
		"'quoted": `\&'quoted`,
		"a.b":     "a.b",
	} {
		if got := escape(text); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}

// Options are parsed from the usage with their arguments and continuation lines.
func TestRouterOptions(t *testing.T) {
	got := routerOptions("Usage: qdrouterd [OPTIONS]\n\n  -c, --config=PATH            Read it from PATH\n" +
		"                               (default /x)\n  -d, --daemon                 Run\n      --check                  Check\n")
	want := []routerOption{
		{"-c, --config=PATH", "Read it from PATH (default /x)"}, {"-d, --daemon", "Run"}, {"--check", "Check"},
	}
	if len(got) != len(want) {
		t.Fatalf("%q, want %q", got, want)
	}
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("%q, want %q", got[i], want[i])
		}
	}
}

func TestManPagesHaveNoMarkdownLinks(t *testing.T) {
	var r roff
	if r.text("[drain](../drain.md#x) [a](b)"); r.String() != "drain [a](b)\n" {
		t.Errorf("got %q", r.String())
	}
}
