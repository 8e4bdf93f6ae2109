package config

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"qdrouter/internal/safefile"
)

// PasswordKind tells whose password it is, for the prefixes differ (CFG S4).
type PasswordKind int

// The kinds of passwords.
const (
	SSLProfilePassword PasswordKind = iota
	ConnectorPassword               // here "literal:" is no prefix
)

// maxPassword is how many octets of a password file count (CFG S4).
const maxPassword = 199

// ResolvePassword returns the password that a configured value stands for: itself,
// or what env:NAME, file:PATH, pass:TEXT or literal:TEXT name (CFG S4, S6). The
// error does not tell the value, except for the name of a variable or a file.
func ResolvePassword(kind PasswordKind, value string) (password string, warnings []Warning, err error) {
	if value == Mask {
		return "", nil, &passwordError{"the password is " + Mask + ", which is what management shows in place of one"}
	}
	if name, ok := strings.CutPrefix(value, "env:"); ok {
		name = strings.TrimLeft(name, " ")
		if password, ok := os.LookupEnv(name); ok {
			return password, nil, nil
		}
		return "", nil, ErrNoVariable
	}
	if path, ok := strings.CutPrefix(value, "file:"); ok {
		password, err := readPassword(path)
		return password, nil, err
	}
	if text, ok := strings.CutPrefix(value, "literal:"); ok && kind == SSLProfilePassword {
		value = text
	} else {
		value = strings.TrimPrefix(value, "pass:")
	}
	return value, []Warning{{Module: "CONN_MGR", Level: "warning", Text: "It is unsafe to provide plain text passwords in the config file"}}, nil
}

// A passwordError has the text of 1.19.
type passwordError struct{ text string }

func (e *passwordError) Error() string { return e.text }

// ErrNoVariable tells that a password is to come from a variable that is not there.
var ErrNoVariable error = &passwordError{"Failed to find a password in the environment variable"}

// readPassword reads the first line of a password file.
func readPassword(path string) (string, error) {
	data, err := safefile.Read(path, safefile.Small)
	if err == nil {
		line, _, _ := strings.Cut(string(data[:min(len(data), maxPassword)]), "\n")
		return strings.TrimRight(line, "\r"), nil
	}
	var pathErr *os.PathError
	if errors.As(err, &pathErr) {
		err = pathErr.Err
	}
	why := err.Error() // of the system, whose texts C begins with a capital
	return "", &passwordError{fmt.Sprintf("Unable to open password file %s, error: %s", path, strings.ToUpper(why[:1])+why[1:])}
}

// Password returns the resolved password of an sslProfile or a connector, "" when it
// has none (CFG S4 to S6). A file may come, go and change while the router runs; a variable may not. The
// warnings are to be logged by who uses the password.
func (e *Entity) Password() (password string, warnings []Warning, err error) {
	switch {
	case e.Type.Name == "connector" && e.Has("saslPassword"):
		return ResolvePassword(ConnectorPassword, e.Str("saslPassword"))
	case e.Type.Name == "sslProfile" && e.Has("password"):
		return ResolvePassword(SSLProfilePassword, e.Str("password"))
	case e.Type.Name == "sslProfile" && e.Has("passwordFile"):
		warning := Warning{Module: "CONN_MGR", Level: "warning", Text: "Attribute passwordFile of entity sslProfile has been deprecated. " +
			"Use password field with the file: prefix instead."}
		password, err := readPassword(e.Str("passwordFile"))
		return password, []Warning{warning}, err
	}
	return "", nil, nil
}

// PasswordFile is the file that the password of an sslProfile is in, "" when it is elsewhere.
func (e *Entity) PasswordFile() string {
	if e.Has("password") {
		file, _ := strings.CutPrefix(e.Str("password"), "file:")
		if file == e.Str("password") {
			return ""
		}
		return file
	}
	return e.Str("passwordFile")
}

// passwordAttr is the attribute that Password reads.
func (e *Entity) passwordAttr() string {
	for _, a := range []string{"saslPassword", "password"} {
		if e.Has(a) {
			return a
		}
	}
	return "passwordFile"
}

// CheckPassword returns what is wrong with the password, nil if nothing is.
func (e *Entity) CheckPassword() *Problem {
	if _, _, err := e.Password(); err != nil {
		return e.Problem(e.passwordAttr(), "CError", err.Error())
	}
	return nil
}
