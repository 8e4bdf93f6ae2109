package config

import (
	"errors"
	"regexp"
	"strings"

	"qdrouter/internal/files/textfile"
)

// This file finds a private key that was pasted into a configuration file, before an error can quote it (CFG B11b).

var (
	privateKeyHeader = regexp.MustCompile(`-----BEGIN [A-Z0-9 ]*PRIVATE KEY`)
	base64Line       = regexp.MustCompile(`^[A-Za-z0-9+/=]{32,}$`)
)

const privateKeyFound = "this line starts a private key: remove the key, and give the path of its file or its fingerprint instead"

// findPrivateKey returns an error for the first PEM header of a private key, or nil. A header in a comment is harmless
// to a parser, unless the key's data follows outside the comment.
func findPrivateKey(text string, format Format) *syntaxError {
	number, commented := 0, 0 // commented is the line of the latest header in a comment
	for line := range strings.Lines(text) {
		number++
		if commented > 0 && base64Line.MatchString(strings.TrimSpace(line)) {
			return &syntaxError{line: commented, text: privateKeyFound}
		}
		switch at := privateKeyHeader.FindStringIndex(line); {
		case at == nil:
		case format != FormatJSON && strings.Contains(line[:at[0]], "#"):
			commented = number
		default:
			return &syntaxError{line: number, text: privateKeyFound}
		}
	}
	return nil
}

// CheckSendable returns a *Problem if a file of any format has a private key, or is not text and so may have one.
// A key in a comment counts too, because a shared file is sent with its comments.
func CheckSendable(name string, data []byte) error {
	text, err := textfile.DecodeUnicode(data)
	if e, ok := errors.AsType[*textfile.Error](err); ok {
		return &Problem{File: name, Line: e.Line, Text: e.Advice()}
	}
	if at := privateKeyHeader.FindStringIndex(text); at != nil {
		return &Problem{File: name, Line: 1 + strings.Count(text[:at[0]], "\n"), Text: privateKeyFound}
	}
	return nil
}
