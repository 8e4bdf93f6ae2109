package security

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
)

// EnvSASLPath is the environment variable that names the directory of the SASL
// configuration when saslConfigDir is absent (CFG A29).
const EnvSASLPath = "PN_SASL_CONFIG_PATH"

// systemSASLDirs are searched for the SASL configuration if no directory is configured.
var systemSASLDirs = []string{"/etc/sasl2", "/etc/sasl", "/usr/lib/sasl2", "/usr/lib64/sasl2"}

// systemSASLDB is the default database of saslpasswd2.
const systemSASLDB = "/etc/sasldb2"

// SASL is the process-wide SASL configuration (CFG M14).
type SASL struct {
	path     string         // the configuration file; empty if there is none
	mechList []string       // mech_list in upper case; nil if the key is absent
	users    *userDirectory // nil when no password can be checked
	throttle *loginThrottle

	anyPassword  bool // see AnyPassword
	hasUsersFile bool
	isMissing    bool // saslConfigDir has no configuration file
}

// AnyPassword returns the configuration of a development router. It has no users, and admits every
// user name and password at a listener that lists PLAIN.
func AnyPassword() *SASL { return &SASL{anyPassword: true} }

// SetsUpPasswords reports whether a listener is meant to check passwords. That includes a missing SASL
// configuration, because a failed mount must not open the router (SEC 4.8).
func (s *SASL) SetsUpPasswords(l ListenerSettings) bool {
	passwords, _ := s.Accepts(l)
	return passwords || s.isMissing
}

// HasUsersFile reports whether passwords come from a users file, and not only from a Cyrus database.
func (s *SASL) HasUsersFile() bool { return s.hasUsersFile }

// LoadSASL reads <dir>/<name>.conf, where [EnvSASLPath] or else the system's directories replace an empty dir. Users come from the stores that this file
// names and from usersPath, if set. Without any store, only mechanisms that need no password are offered. The faults are warnings
// for the log; each names an attribute of the router section.
func LoadSASL(dir, name, usersPath string) (s *SASL, faults []Fault, err error) {
	isConfigured := dir != ""
	dir = cmp.Or(dir, os.Getenv(EnvSASLPath))
	path, data, err := findSASLConf(dir, name)
	if err != nil {
		return nil, nil, err
	}
	s = &SASL{path: path, throttle: newLoginThrottle()}
	warn := func(format string, args ...any) {
		faults = append(faults, Fault{"saslConfigDir", fmt.Sprintf(format, args...)})
	}
	files := []string{usersPath}
	var stores []credentialStore
	if path != "" {
		text, err := textfile.Decode(data)
		if err != nil {
			return nil, nil, fmt.Errorf("%s: %w", path, err)
		}
		keys := parseSASLConf(text)
		if list, ok := keys["mech_list"]; ok {
			s.mechList = append([]string{}, strings.Fields(strings.ToUpper(list))...)
			for _, m := range s.mechList {
				if !isSupported(m) && !takesToken(m) {
					warn("SASL mechanism %s in %s is not supported and not offered", m, path)
				}
			}
		}
		files = append(files, keys["credentials_file"])
		switch check, plugin := keys["pwcheck_method"], keys["auxprop_plugin"]; {
		case check != "" && check != "auxprop":
			warn("pwcheck_method %s in %s is not supported and is not used to check passwords", check, path)
		case plugin != "" && plugin != "sasldb":
			warn("auxprop_plugin %s in %s is not supported and is not used to check passwords", plugin, path)
		case keys["sasldb_path"] != "":
			stores = append(stores, newSASLDB(keys["sasldb_path"], localRealms()))
		case strings.Join(files, "") == "":
			stores = append(stores, newSASLDB(systemSASLDB, localRealms()))
		}
	} else if dir != "" && usersPath == "" {
		s.isMissing = isConfigured // the variable may be set for other programs
		warn("SASL configuration %s not found: no password can be checked", filepath.Join(dir, name+".conf"))
	}
	for _, file := range files {
		if file != "" {
			stores, s.hasUsersFile = append(stores, newUsersFile(file)), true
		}
	}
	if len(stores) == 0 {
		return s, faults, nil
	}
	s.users = &userDirectory{stores: stores}
	for _, st := range stores {
		t, err := st.load()
		errs := append(t.refusals(), t.slips...)
		if err != nil {
			errs = append(errs, err)
		}
		for _, err := range errs {
			warn("SASL credentials: %v", err)
			if f, ok := st.(*usersFile); ok && f.path == usersPath {
				faults[len(faults)-1].Attr = "usersFile"
			}
		}
	}
	return s, faults, nil
}

// findSASLConf returns the first configuration file that exists. path is "" if there is none.
func findSASLConf(dir, name string) (path string, data []byte, err error) {
	dirs := systemSASLDirs
	if dir != "" {
		dirs = []string{dir}
	}
	for _, d := range dirs {
		path := filepath.Join(d, name+".conf")
		data, err := safefile.Read(path, safefile.Small)
		switch {
		case err == nil:
			return path, data, nil
		case !errors.Is(err, fs.ErrNotExist):
			return "", nil, fmt.Errorf("SASL configuration: %w", err)
		}
	}
	return "", nil, nil
}

// parseSASLConf parses lines of the form `key: value` and skips all others, including comments. Unknown keys are harmless (CFG
// M14). If a key is repeated, the last value wins.
func parseSASLConf(text string) map[string]string {
	keys := make(map[string]string)
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		key, value, ok := strings.Cut(line, ":")
		if !ok || strings.HasPrefix(line, "#") {
			continue
		}
		keys[strings.ToLower(strings.TrimSpace(key))] = strings.TrimSpace(value)
	}
	return keys
}

// localRealms returns the realms to try for a user name without `@`: the host name and, if there is one, the fully qualified name,
// which saslpasswd2 prefers (CFG M7).
func localRealms() []string {
	host := hostname()
	realms := []string{host}
	if strings.Contains(host, ".") {
		return realms
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	full, err := net.DefaultResolver.LookupCNAME(ctx, host)
	full = strings.TrimSuffix(full, ".")
	if err == nil && full != host && strings.HasPrefix(full, host+".") {
		realms = append(realms, full)
	}
	return realms
}

func hostname() string {
	host, err := os.Hostname()
	if err != nil || host == "" {
		return "localhost"
	}
	return host
}
