package main

import (
	"strings"
	"testing"
)

func TestOneRowOfLimitsReachesBothPages(t *testing.T) {
	pages, err := limitsPages("## Frames\n\nText.\n\n| [Size](a.md) | 1 | Refused. | `a.TestB` |\n\n## No table\n")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		limitsPage:     limitsHead + "## Frames\n\nText.\n\n| [Size](a.md) | 1 | Refused. |\n\n## No table\n",
		limitsSpecPage: limitsSpecHead + "\n## Frames\n\n| Size | `a.TestB` |\n",
	} {
		if pages[name] != want {
			t.Errorf("%s is %q, want %q", name, pages[name], want)
		}
	}
}

func TestRowOfLimitsNeedsFourCells(t *testing.T) {
	for _, row := range []string{"| a | b | c |", "| a | b | c | |", "| a | b | c | d | e |"} {
		if _, err := limitsPages("## Frames\n" + row); err == nil || !strings.Contains(err.Error(), "limits.md.in:2:") {
			t.Errorf("%q: got %v, want an error for line 2", row, err)
		}
	}
}
