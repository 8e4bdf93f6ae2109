package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/pflag"
)

// A helpLayout formats the usage and the help text in the columns that 1.19 uses.
type helpLayout struct {
	name   string
	intro  string
	groups []Group
}

const (
	textWidth  = 78 // columns
	helpColumn = 24 // where the explanation of an option starts
)

// usage returns the synopsis, including its final newline.
func (l helpLayout) usage() string {
	const prefix = "usage: "
	indent := strings.Repeat(" ", len(prefix)+len(l.name)+1)
	var b strings.Builder
	line := prefix + l.name
	for i, part := range l.usageParts() {
		if len(line)+1+len(part) > textWidth && i > 0 {
			b.WriteString(line + "\n")
			line = indent + part
			continue
		}
		line += " " + part
	}
	b.WriteString(line + "\n")
	return b.String()
}

// An Option describes one option for generated documentation.
type Option struct {
	Short, Long string // without hyphens; Short may be empty
	Value       string // the name of the option's value; empty if it takes none
	Usage       string
}

// A Section is a set of options in generated documentation.
type Section struct {
	Title, Intro string // empty for the general options
	Options      []Option
}

// Sections returns the options in the order of the help text.
func (c *Command) Sections() []Section {
	groups, _ := c.allGroups()
	sections := []Section{{}}
	for _, titled := range []bool{false, true} {
		for _, g := range groups {
			if (g.Title != "") != titled {
				continue
			}
			if titled {
				sections = append(sections, Section{Title: g.Title, Intro: g.Intro})
			}
			s := &sections[len(sections)-1]
			for _, flag := range flagsOf(g.Flags) {
				value, usage := pflag.UnquoteUsage(flag)
				if takesNoValue(flag) {
					value = ""
				}
				s.Options = append(s.Options, Option{flag.Shorthand, flag.Name, value, usage})
			}
		}
	}
	return sections
}

// Usage returns the synopsis that is printed before a usage error.
func (c *Command) Usage() string {
	groups, _ := c.allGroups()
	return helpLayout{name: c.Name, groups: groups}.usage()
}

// usageParts returns the pieces of the synopsis. Lines break only between them.
func (l helpLayout) usageParts() []string {
	var parts []string
	for _, g := range l.groups {
		var group []string
		for _, flag := range flagsOf(g.Flags) {
			name := "--" + flag.Name
			if flag.Shorthand != "" {
				name = "-" + flag.Shorthand
			}
			group = append(group, withValue(name, flag))
		}
		for i, part := range group {
			if !g.Exclusive || i == 0 {
				part = "[" + part
			}
			if !g.Exclusive || i == len(group)-1 {
				part += "]"
			} else {
				part += " |"
			}
			parts = append(parts, part)
		}
	}
	return parts
}

// withValue appends the placeholder for the flag's value, if it takes one, to name.
func withValue(name string, flag *pflag.Flag) string {
	if takesNoValue(flag) {
		return name
	}
	value, _ := pflag.UnquoteUsage(flag)
	return name + " " + value
}

// help returns the text of --help.
func (l helpLayout) help() string {
	var b strings.Builder
	b.WriteString(l.usage())
	if l.intro != "" {
		b.WriteString("\n")
		writeWrapped(&b, "", l.intro)
	}
	b.WriteString("\nOptional Arguments:\n")
	for _, g := range l.groups {
		if g.Title == "" {
			writeFlags(&b, g.Flags)
		}
	}
	for _, g := range l.groups {
		if g.Title == "" {
			continue
		}
		fmt.Fprintf(&b, "\n%s:\n", g.Title)
		if g.Intro != "" {
			writeWrapped(&b, "  ", g.Intro)
			b.WriteString("\n")
		}
		writeFlags(&b, g.Flags)
	}
	return b.String()
}

func writeFlags(b *strings.Builder, set *pflag.FlagSet) {
	for _, flag := range flagsOf(set) {
		left := "  " + withValue("--"+flag.Name, flag)
		if flag.Shorthand != "" {
			left = "  " + withValue("-"+flag.Shorthand, flag) + "," + left[1:]
		}
		_, usage := pflag.UnquoteUsage(flag)
		writeEntry(b, left, usage)
	}
}

// writeEntry writes an indented term, and its explanation from helpColumn on.
func writeEntry(b *strings.Builder, left, usage string) {
	if len(left)+2 > helpColumn {
		b.WriteString(left + "\n")
		left = ""
	}
	for _, line := range wrap(usage, textWidth-helpColumn) {
		fmt.Fprintf(b, "%-*s%s\n", helpColumn, left, line)
		left = ""
	}
}

func writeWrapped(b *strings.Builder, indent, text string) {
	for _, line := range wrap(text, textWidth-len(indent)) {
		b.WriteString(indent + line + "\n")
	}
}

// wrap breaks text between words into lines of at most width columns.
func wrap(text string, width int) []string {
	var lines []string
	line := ""
	for word := range strings.FieldsSeq(text) {
		switch {
		case line == "":
			line = word
		case len(line)+1+len(word) <= width:
			line += " " + word
		default:
			lines = append(lines, line)
			line = word
		}
	}
	return append(lines, line)
}
