package config

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
)

// passwordKind identifies the entity that a password belongs to, which determines the prefixes it may have (CFG S4).
type passwordKind int

// The kinds of passwords.
const (
	sslProfilePassword passwordKind = iota
	connectorPassword               // "literal:" is not a prefix for this kind
)

// maxPassword is the number of bytes that are read from a password file (CFG S4).
const maxPassword = 199

// resolvePassword returns the password for a configured value, which is env:NAME, file:PATH, pass:TEXT, literal:TEXT or the
// password itself (CFG S4, S6). The error reveals no more than the name of a variable or file.
func resolvePassword(kind passwordKind, value string) (password string, warnings []Warning, err error) {
	if value == Mask {
		return "", nil, &passwordError{"the password is " + Mask + ", the placeholder that management shows for secrets; set the real password"}
	}
	if name, ok := strings.CutPrefix(value, "env:"); ok {
		name = strings.TrimLeft(name, " ")
		if password, ok := os.LookupEnv(name); ok {
			return password, nil, nil
		}
		return "", nil, ErrNoVariable
	}
	if path, ok := strings.CutPrefix(value, "file:"); ok {
		return readPassword(path)
	}
	if text, ok := strings.CutPrefix(value, "literal:"); ok && kind == sslProfilePassword {
		value = text
	} else {
		value = strings.TrimPrefix(value, "pass:")
	}
	return value, []Warning{plainPasswordWarning}, nil
}

var plainPasswordWarning = Warning{Module: "CONN_MGR", Level: "warning", Text: "It is unsafe to provide plain text passwords in the config file"}

// A passwordError keeps 1.19's wording and capitalization.
type passwordError struct{ text string }

func (e *passwordError) Error() string { return e.text }

// ErrNoVariable reports that the environment variable of an env: password is not set.
var ErrNoVariable error = &passwordError{"Failed to find a password in the environment variable"}

// readPassword reads the first line of a password file.
func readPassword(path string) (password string, warnings []Warning, err error) {
	data, err := safefile.Read(path, safefile.Small)
	var text string
	if err == nil {
		text, err = textfile.Decode(data)
	}
	if err == nil {
		line, _, _ := strings.Cut(text, "\n")
		warn := func(format string, args ...any) {
			warnings = append(warnings, Warning{Module: "CONN_MGR", Level: "warning", Text: fmt.Sprintf(format, args...)})
		}
		if len(line) > maxPassword {
			line = line[:maxPassword]
			warn("Only the first %d bytes of the password in %s are used", maxPassword, path)
		} else if line != strings.TrimSpace(line) {
			warn("The password in %s starts or ends with white space, which is part of the password", path)
		}
		return line, warnings, nil
	}
	if pathErr, ok := errors.AsType[*os.PathError](err); ok {
		err = pathErr.Err
	}
	why := err.Error() // capitalized below, to match C's strerror
	return "", nil, &passwordError{fmt.Sprintf("Unable to open password file %s, error: %s", path, strings.ToUpper(why[:1])+why[1:])}
}

// Password returns the resolved password of an sslProfile or connector, or "" if it has none (CFG S4 to S6). A password file may be
// created, removed or changed while the router runs; an environment variable cannot. The caller that uses the password should log
// the warnings.
func (e *Entity) Password() (password string, warnings []Warning, err error) {
	switch {
	case e.Type.Name == "connector" && e.Has("saslPassword"):
		return e.resolvePassword(connectorPassword, "saslPassword")
	case e.Type.Name == "sslProfile" && e.Has("password"):
		return e.resolvePassword(sslProfilePassword, "password")
	case e.Type.Name == "sslProfile" && e.Has("passwordFile"):
		warning := Warning{Module: "CONN_MGR", Level: "warning", Kind: Deprecation, Text: "Attribute passwordFile of entity sslProfile has been deprecated. " +
			"Use password field with the file: prefix instead."}
		password, warnings, err := readPassword(e.Str("passwordFile"))
		return password, append([]Warning{warning}, warnings...), err
	}
	return "", nil, nil
}

// ProxyPassword is like Password, for a connector's proxy.
func (e *Entity) ProxyPassword() (password string, warnings []Warning, err error) {
	if e.Str("proxyPassword") == "" {
		return "", nil, nil
	}
	return e.resolvePassword(connectorPassword, "proxyPassword")
}

func (e *Entity) resolvePassword(kind passwordKind, attr string) (string, []Warning, error) {
	origin := e.origins[attr]
	value := e.Str(attr)
	password, warnings, err := resolvePassword(kind, value)
	if err != nil && origin == fileFromVariable && !mayExist(strings.TrimPrefix(value, "file:")) {
		password, err = value, nil // a password may start with anything
		warnings = append(warnings, Warning{Module: "CONN_MGR", Level: "warning", Text: fmt.Sprintf(
			"The variable in the %s of the %s starts with file:, but there is no such file, so its value is the password. Correct the path, or write pass:${NAME}",
			attr, e.Type.Name)})
	}
	return password, slices.DeleteFunc(warnings, func(w Warning) bool { return origin != asWritten && w == plainPasswordWarning }), err
}

func mayExist(path string) bool {
	_, err := os.Stat(path)
	return err == nil || errors.Is(err, os.ErrPermission)
}

// keepPasswordOrigin gives each password of an updated entity the meaning that it had in old, unless it has changed.
func (e *Entity) keepPasswordOrigin(old *Entity) {
	for attr, origin := range old.origins {
		if e.origins[attr] == asWritten && e.Str(attr) == old.Str(attr) {
			e.setOrigin(attr, origin)
		}
	}
}

func (e *Entity) setOrigin(attr string, origin passwordOrigin) {
	switch {
	case origin == asWritten:
		delete(e.origins, attr)
	case e.origins == nil:
		e.origins = map[string]passwordOrigin{attr: origin}
	default:
		e.origins[attr] = origin
	}
}

// PasswordFile returns the file that contains the password of an sslProfile, or "" if the password is not in a file.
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

// CheckPassword returns a Problem if the password cannot be resolved, and otherwise nil.
func (e *Entity) CheckPassword() *Problem {
	if _, _, err := e.Password(); err != nil {
		return e.Problem(e.passwordAttr(), "CError", err.Error())
	}
	return nil
}
