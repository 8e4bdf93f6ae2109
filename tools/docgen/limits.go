package main

import (
	_ "embed"
	"fmt"
	"regexp"
	"strings"
)

// limitsSource is the text of the users' page of limits, with a fourth column that names each limit's constants and tests. Its links
// are relative to that page.
//
//go:embed limits.md.in
var limitsSource string

const (
	limitsPage     = "docs/reference/details/limits.md"
	limitsSpecPage = "docs/spec/limits.md"

	limitsNotice = "*Generated from `tools/docgen/limits.md.in` by `make docs`. Do not edit.*\n\n"
	limitsHead   = "# Limits\n\n" + limitsNotice

	limitsSpecHead = "# Constants and tests of the limits\n\n" + limitsNotice +
		"For each row of [Limits](../reference/details/limits.md), this page names the constants and the tests that show the behaviour, as `folder.Name`.\n" +
		"`tests/docs/limits_test.go` fails if a test is missing, a value differs from its constant, or a `max…` setting is not among the limits.\n"
)

var linkInCell = regexp.MustCompile(`\[([^\]]*)\]\([^)]*\)`)

// limitsPages splits the source of the limits. The users' page gets everything except the last column. The specification gets the first
// and last columns, under the heading of each table.
func limitsPages(source string) (map[string]string, error) {
	var page, spec strings.Builder
	heading, number := "", 0
	for line := range strings.Lines(source) {
		number++
		if strings.HasPrefix(line, "## ") {
			heading = "\n" + line + "\n"
		}
		if !strings.HasPrefix(line, "|") {
			page.WriteString(line)
			continue
		}
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		if len(cells) != 4 {
			return nil, fmt.Errorf("limits.md.in:%d: the row has %d cells, but needs 4: limit, value, effect, and constants and tests", number, len(cells))
		}
		fmt.Fprintf(&page, "| %s |\n", strings.Join(cells[:3], " | "))
		fmt.Fprintf(&spec, "%s| %s | %s |\n", heading, linkInCell.ReplaceAllString(cells[0], "$1"), cells[3])
		heading = ""
	}
	return map[string]string{limitsPage: limitsHead + page.String(), limitsSpecPage: limitsSpecHead + spec.String()}, nil
}
