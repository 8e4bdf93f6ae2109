package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"qdrouter/internal/files/textfile"
	"qdrouter/management/client"
)

// settings holds values of connection options by option name, from the command line, the environment or a profile.
type settings map[string]string

// envName returns the environment variable of an option: QDROUTER_SSL_KEY for --ssl-key.
func envName(option string) string {
	return "QDROUTER_" + strings.ToUpper(strings.ReplaceAll(option, "-", "_"))
}

// resolve returns the options of the command line, completed from the environment and then from the profile. A source that belongs
// to another router is left out, so that its credentials are not sent there; skipped then says so.
func (c *Connection) resolve() (resolved *Connection, skipped string, err error) {
	if c.flags == nil {
		return c, "", nil
	}
	merged := settings{}
	c.flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed {
			merged[f.Name] = f.Value.String()
		}
	})
	if c.otherBus != "" {
		merged["bus"] = c.otherBus
	}
	path, named := merged["profile"]
	env, err := readEnvironment()
	if err != nil {
		return nil, "", err
	}
	if !named {
		path = env["profile"]
	}
	var profile settings
	switch {
	case path != "":
		profile, err = c.readProfile(path)
	case !named:
		path = defaultProfile()
		if _, missing := os.Stat(path); missing == nil {
			profile, err = c.readProfile(path)
		}
	}
	if err != nil {
		return nil, "", err
	}

	bus := cmp.Or(merged["bus"], env["bus"], profile["bus"], defaultBus)
	if named { // the command line has chosen this profile's router
		bus = cmp.Or(merged["bus"], profile["bus"], bus)
	}
	if env["bus"] == "" || sameRouter(env["bus"], bus) {
		merged.complete(env)
	} else {
		skipped += "\nThe QDROUTER_ variables were not used, because QDROUTER_BUS names another router."
	}
	if named || sameRouter(cmp.Or(profile["bus"], defaultBus), bus) {
		merged.complete(profile)
		c.warnIfWritable(path)
	} else if len(profile) > 0 {
		skipped += fmt.Sprintf("\nThe profile %s was not used, because it is for another router. To use it here, name it with --profile.", path)
	}
	resolved = &Connection{requireTLS: merged[requireTLS] != ""}
	resolved.Flags().VisitAll(func(f *pflag.Flag) {
		if value, ok := merged[f.Name]; ok {
			_ = f.Value.Set(value) // each source has been checked
		}
	})
	resolved.answers = c.answers
	return resolved, skipped, nil
}

// warnIfWritable warns about a profile through which any user could send the credentials to another router.
func (c *Connection) warnIfWritable(path string) {
	if info, err := os.Stat(path); err == nil && c.Warnings != nil && info.Mode().IsRegular() && info.Mode()&0o002 != 0 {
		fmt.Fprintf(c.Warnings, "Warning: any user can change the profile %s: remove that permission with chmod o-w\n", path)
	}
}

// sameRouter reports whether two URLs have the same host and port.
func sameRouter(a, b string) bool {
	x, errX := client.ParseURL(a)
	y, errY := client.ParseURL(b)
	return errX == nil && errY == nil && x.HostPort() == y.HostPort()
}

// complete adds the settings of a source with a lower priority. All ways to give one password count as one option, and a user name
// or password in the URL counts as that option. A prompt that is turned off gives no password. If the source's URL has TLS, so has the connection that its credentials are sent on.
func (s settings) complete(lower settings) {
	u, _ := client.ParseURL(s["bus"]) // clientOptions reports an error
	given := map[string]bool{"sasl-username": u.User != "", "sasl-password": u.Password != ""}
	for name, value := range s {
		if prompts, _ := strconv.ParseBool(value); prompts || !strings.HasSuffix(name, "-prompt") {
			given[passwordOption(name)] = true
		}
	}
	// A token overrides a password of the lower source, and a user name or password overrides its token.
	given["token"] = given["sasl-username"] || given["sasl-password"]
	given["sasl-password"] = given["sasl-password"] || s["token-file"] != ""
	for name, value := range lower {
		if _, set := s[name]; !set && !given[passwordOption(name)] {
			s[name] = value
		}
	}
	if theirs, _ := client.ParseURL(lower["bus"]); theirs.Scheme == client.SchemeAMQPS {
		s[requireTLS] = "true"
	}
}

// requireTLS is a key of settings that is not an option.
const requireTLS = "require-tls"

// passwordOption returns the password option that a -file or -prompt option stands for, and any other name unchanged.
func passwordOption(name string) string {
	return strings.TrimSuffix(strings.TrimSuffix(name, "-file"), "-prompt")
}

// readEnvironment returns the options that are set in the environment. An empty variable counts as unset.
func readEnvironment() (s settings, err error) {
	s = settings{}
	new(Connection).Flags().VisitAll(func(f *pflag.Flag) {
		if value := os.Getenv(envName(f.Name)); value != "" {
			if why := s.set(f, value); why != nil {
				err = client.Failf(classBadValue, "%s: %w", envName(f.Name), why)
			}
		}
	})
	return s, err
}

// set checks the value of an option and stores it.
func (s settings) set(f *pflag.Flag, value string) error {
	if takesNoValue(f) {
		value = cmp.Or(map[string]string{"yes": "true", "no": "false"}[strings.ToLower(value)], value)
	}
	if f.Value.Set(value) != nil { // not a text, so not a secret
		return fmt.Errorf("invalid %s value: %s", f.Value.Type(), quote(value))
	}
	if f.Name == "bus" {
		if _, err := client.ParseURL(value); err != nil {
			return err
		}
	}
	s[f.Name] = value
	return nil
}

// defaultProfile returns the path of the profile that applies if none is named, or "" if the user has no home directory.
func defaultProfile() string {
	if dir := os.Getenv("XDG_CONFIG_HOME"); dir != "" {
		return filepath.Join(dir, "qdrouter", "profile")
	}
	if home, err := os.UserHomeDir(); err == nil {
		return filepath.Join(home, ".config", "qdrouter", "profile")
	}
	return ""
}

// readProfile reads a file of "option: value" lines.
func (c *Connection) readProfile(path string) (settings, error) {
	data, err := c.answers.readFile(path)
	if err != nil {
		return nil, fmt.Errorf("cannot read the profile: %w", err)
	}
	text, err := textfile.Decode(data)
	if err != nil {
		return nil, client.Failf(classBadValue, "%s: %w", path, err)
	}
	s, flags := settings{}, new(Connection).Flags()
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		if err := s.setLine(flags, line, filepath.Dir(path)); err != nil {
			return nil, client.Failf(classBadValue, "%s:%d: %w", path, i+1, err)
		}
	}
	return s, nil
}

// setLine stores one line of a profile in dir. An error does not quote an unknown line, which may be a password.
func (s settings) setLine(flags *pflag.FlagSet, line, dir string) error {
	name, value, _ := strings.Cut(line, ":")
	name, value = strings.TrimSpace(name), strings.TrimSpace(value)
	f := flags.Lookup(name)
	switch {
	case f == nil || name == "profile":
		return errors.New(`expected "OPTION: VALUE" with the long name of a connection option, such as bus or sasl-username`)
	case strings.HasSuffix(name, "-password"):
		return fmt.Errorf("a profile cannot contain a password: use %s-file", name)
	case value == "":
		return fmt.Errorf("%s has no value", name)
	case s[name] != "":
		return fmt.Errorf("%s is set twice", name)
	}
	value, err := profileValue(f, value, dir)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if u, _ := client.ParseURL(value); name == "bus" && u.User+u.Password != "" {
		return errors.New("the URL cannot contain a login: use sasl-username and sasl-password-file")
	}
	return s.set(f, value)
}

var (
	trailingComment  = regexp.MustCompile(`\s+#.*`)
	commentAfterUser = regexp.MustCompile(`\s+#(\s.*|$)`) // "till #1" is a name
)

// profileValue returns the value of an option in a profile in dir, without a trailing comment. The name of an existing file is not cut.
func profileValue(f *pflag.Flag, text, dir string) (value string, err error) {
	if f.Name == "sasl-username" {
		return commentAfterUser.ReplaceAllString(text, ""), nil
	}
	value = trailingComment.ReplaceAllString(text, "")
	if _, isFile := f.Annotations[fileAnnotation]; !isFile {
		return value, nil
	}
	whole, _ := profilePath(text, dir) // an error recurs below
	if _, err := os.Stat(whole); err == nil {
		return whole, nil
	}
	return profilePath(value, dir)
}

// profilePath resolves the name of a file in a profile in dir.
func profilePath(name, dir string) (string, error) {
	if filepath.IsAbs(name) {
		return name, nil
	}
	if rest, inHome := strings.CutPrefix(name, "~/"); inHome {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", err
		}
		dir, name = home, rest
	}
	return filepath.Join(dir, name), nil
}
