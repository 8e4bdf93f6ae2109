// Package join implements qdrouterd --join and --new-key, which make a router's key and a site's own file (CFG B53).
package join

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"qdrouter/config"
	"qdrouter/config/roster"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
	"qdrouter/security"
	"qdrouter/security/routerkey"
	"qdrouter/tools/configtext"
)

// NewKey makes a key in a file that does not exist, and returns its fingerprint. notes gets the warnings.
func NewKey(path string, notes io.Writer) (fingerprint string, err error) {
	err = routerkey.Create(path)
	if errors.Is(err, fs.ErrExist) {
		if fingerprint, err := routerkey.FingerprintOf(path); err == nil {
			return "", fmt.Errorf("%s exists already, and is kept; it has the key %s", path, fingerprint)
		}
	}
	if err != nil {
		return "", err
	}
	service, _ := user.Lookup(security.ServiceUser)
	if service != nil {
		security.OpenToService(path, true, service, notes)
	}
	return routerkey.FingerprintOf(path)
}

// Options describe a site.
type Options struct {
	Path         string // of the site's own file
	Hubs, HubKey string // comma-separated lists
	ID           string // may be "" if the file has one
	Group        string // for the printed line only
	Port         string // of the listener for clients in a new file; "" = the default
	Config       config.Options
}

// Site makes a router a site, and returns the line that admits it. It creates the router's own file, or changes only
// the sections router and roster of an existing one. It makes a key unless the site has one. notes gets the warnings.
func Site(o Options, notes io.Writer) (line string, err error) {
	if config.FormatOf(o.Path) != config.FormatConf {
		return "", fmt.Errorf("--join writes only the conf format, but %s is named like YAML or JSON", o.Path)
	}
	text, own, err := o.readOwnFile()
	if err != nil {
		return "", err
	}
	if err := o.checkID(own); err != nil {
		return "", err
	}
	keyFile, err := filepath.Abs(filepath.Join(filepath.Dir(o.Path), o.ID+".key"))
	if err != nil {
		return "", err
	}
	if e := own.Roster(); e != nil && e.Has("keyFile") {
		keyFile = e.Str("keyFile")
	}
	if text, err = o.edit(text, own, keyFile); err != nil {
		return "", err
	}
	if _, err := config.ParseWith(o.Path, config.FormatConf, []byte(text), o.Config); err != nil {
		return "", fmt.Errorf("nothing has changed, because the file would be invalid (the lines are those after the edit):\n%w", err)
	}
	if err := os.MkdirAll(filepath.Dir(o.Path), 0o755); err != nil {
		return "", err
	}
	key, err := routerkey.FingerprintOf(keyFile)
	if errors.Is(err, fs.ErrNotExist) {
		key, err = NewKey(keyFile, notes)
	}
	if err == nil {
		err = write(o.Path, text)
	}
	return fmt.Sprintf("site { name: %s; key: %s; group: %s }", o.ID, key, o.Group), err
}

// readOwnFile returns the text and the content of the router's own file, or those of a new one.
func (o *Options) readOwnFile() (text string, own *config.Config, err error) {
	data, err := safefile.Read(o.Path, safefile.Large)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		data = fmt.Appendf(nil, newFile, cmp.Or(o.Port, "5672"))
	case err != nil:
		return "", nil, err
	case o.Port != "":
		return "", nil, fmt.Errorf("--port is only for a new file: set the port in a listener section of %s", o.Path)
	}
	if own, err = config.ParseWith(o.Path, config.FormatConf, data, o.Config); err != nil {
		return "", nil, err
	}
	text, err = textfile.DecodeUnicode(data)
	return text, own, err
}

// newFile is the start of a new site's own file. Its queues and topics come from the shared file.
const newFile = `# For the applications on this machine.
listener {
    name: clients
    host: 127.0.0.1
    port: %s
}
`

// checkID completes o.ID from the file, and refuses a file that belongs to another router.
func (o *Options) checkID(own *config.Config) error {
	router := own.Router()
	if router.IsGiven("id") {
		o.ID = cmp.Or(o.ID, router.Str("id"))
	}
	switch {
	case router.Str("mode") == "interior":
		return fmt.Errorf("%s belongs to an interior router, and a site is an edge router: name another file with --config", o.Path)
	case o.ID == "":
		return errors.New("--join needs --id, the name of the new site")
	case router.IsGiven("id") && router.Str("id") != o.ID:
		return fmt.Errorf("%s belongs to the router %s, and not to %s. If this disk is a copy, delete that file, its key and its stored messages, and join again",
			o.Path, router.Str("id"), o.ID)
	}
	if err := roster.CheckName(o.ID); err != nil {
		return fmt.Errorf("--id: %w", err)
	}
	return nil
}

// edit returns text with the site's roster section, and with a router section that has its id and allows the mode edge.
func (o *Options) edit(text string, own *config.Config, keyFile string) (string, error) {
	sections := []configtext.Section{{Type: "roster", Attributes: []configtext.Attribute{
		{Name: "keyFile", Value: keyFile}, {Name: "hubs", Value: o.Hubs}, {Name: "hubKey", Value: o.HubKey},
		{Name: "joinedAt", Value: time.Now().UTC().Format(time.RFC3339Nano)}}}} // makes a repeated --join take effect (CFG B50)
	if router := own.Router(); !router.IsGiven("id") || (router.IsGiven("mode") && router.Str("mode") != "edge") {
		attributes := []configtext.Attribute{{Name: "id", Value: o.ID}}
		for _, a := range router.Type.AllAttributes() {
			if router.IsGiven(a.Name) && a.Name != "id" && a.Name != "mode" {
				attributes = append(attributes, configtext.Attribute{Name: a.Name, Value: router.Attrs[a.Name]})
			}
		}
		sections = append(sections, configtext.Section{Type: "router", Attributes: attributes})
	}
	for _, s := range sections {
		written, err := (&configtext.File{Sections: []configtext.Section{s}, ExpandsEnv: o.Config.LookupEnv != nil}).Conf()
		if err != nil {
			return "", err
		}
		text = replaceSection(text, s.Type, strings.TrimPrefix(string(written), "\n"))
	}
	return text, nil
}

// replaceSection returns text with another section of a type. If it has none, the section comes first.
func replaceSection(text, name, section string) string {
	first, last := config.LinesOf(text, name)
	if first == 0 {
		return section + "\n" + text
	}
	lines := strings.SplitAfter(text, "\n")
	return strings.Join(slices.Replace(lines, first-1, last, section), "")
}

// write replaces or creates a file. An existing one keeps its owner and mode, and a symbolic link stays one.
func write(path, text string) error {
	target, err := filepath.EvalSymlinks(path)
	if errors.Is(err, fs.ErrNotExist) {
		return os.WriteFile(path, []byte(text), 0o644)
	}
	info, statErr := os.Stat(target)
	if err = cmp.Or(err, statErr); err != nil {
		return err
	}
	return diskio.Replace(target, []byte(text), diskio.ReplaceOptions{Durable: true, Like: info})
}
