package config

import (
	"errors"
	"fmt"
	"strings"
)

// A FileError reports that a configuration file is unreadable or empty (CFG A18).
type FileError struct {
	Path string
	Text string // 1.19's wording
	Err  error  // the cause
}

func (e *FileError) Error() string { return e.Path + ": " + e.Err.Error() }

func (e *FileError) Unwrap() error { return e.Err }

// DispatchText returns the error in 1.19's wording.
func (e *FileError) DispatchText() string { return e.Text }

// A Problem is one error or warning about a configuration file.
type Problem struct {
	File    string
	Line    int    // 0 if the problem has no single location
	Section string // short type name, or "" outside of sections
	Attr    string // "" if the problem is not specific to one attribute
	Kind    string // 1.19's exception class, such as "AttributeError", if 1.19 finds the error only while applying the section
	Text    string // 1.19's wording, if it has one
	Plain   string // clearer wording for people, or "" to use Text
	Hint    string // suggested spelling, or ""
}

// Error returns the location of the problem followed by its description.
func (p *Problem) Error() string {
	var b strings.Builder
	b.WriteString(p.File)
	if p.Line > 0 {
		fmt.Fprintf(&b, ":%d", p.Line)
	}
	b.WriteString(": ")
	if p.Section != "" {
		b.WriteString(strings.TrimSpace(p.Section+" "+p.Attr) + ": ")
	}
	text := p.Plain
	if text == "" {
		text = p.Text
		if t := anyTypeBySection(p.Section); t != nil {
			text = strings.TrimPrefix(text, t.LongName+": ")
		}
	}
	b.WriteString(text)
	if p.Hint != "" {
		b.WriteString("; did you mean '" + p.Hint + "'?")
	}
	return b.String()
}

// A LoadError lists all problems in a configuration file.
type LoadError struct {
	Path     string
	Problems []*Problem // at least one, in the order in which 1.19 would find them
}

// Error returns a line for each problem.
func (e *LoadError) Error() string { return errors.Join(e.Unwrap()...).Error() }

// DispatchText returns the first problem in 1.19's wording (CFG A19), which scripts match.
func (e *LoadError) DispatchText() string {
	first := e.Problems[0]
	if first.Kind == "" {
		return "Exception: Cannot load configuration file " + e.Path + ": " + first.Text
	}
	return first.Kind + ": " + first.Text
}

// Unwrap returns the problems.
func (e *LoadError) Unwrap() []error {
	errs := make([]error, len(e.Problems))
	for i, p := range e.Problems {
		errs[i] = p
	}
	return errs
}

// Problem returns a Problem located at an attribute of the entity, or at its section if attr is "" or was not set.
func (e *Entity) Problem(attr, kind, text string) *Problem {
	p := &Problem{File: e.File, Line: e.Line, Section: e.Type.ShortName(), Attr: attr, Kind: kind, Text: text}
	if line := e.Given[attr]; line > 0 {
		p.Line = line
	}
	return p
}
