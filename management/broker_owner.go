package management

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/safefile"
)

// A router that starts from a copy of another router's disk would host that router's queues a second
// time, which splits or blocks their messages. A dataDir therefore names its router (QUEUE 2.14a).

// ownerFile is the file in a single broker's dataDir that has the router's id. Deleting it is how an
// operator confirms that the router was renamed.
const (
	ownerFile    = "owner"
	maxOwnerSize = 4096
)

// ownerPath returns the path of the file that names the router of a broker's dataDir. It is "" for a
// cluster member, which checks its directory itself, for a damaged store, and for a default store,
// whose place depends on the router's id.
func (a *Agent) ownerPath(section *config.Entity) string {
	name, dir := section.Str("name"), section.Str("dataDir")
	if b := a.server.Broker(name); dir == "" || b == nil || b.Where() != nil || a.server.Cluster(name) != nil {
		return ""
	}
	return filepath.Join(dir, ownerFile)
}

// readOwner returns the id in the file at path, or "" if there is none.
func readOwner(path string) string {
	content, _ := safefile.Read(path, maxOwnerSize)
	return strings.TrimSpace(string(content))
}

// checkOwner returns an error if a broker has opened the dataDir of another router, and would take
// over queues of that router. It must precede the broker's connection to the router.
func (a *Agent) checkOwner(section *config.Entity) error {
	name, path := section.Str("name"), a.ownerPath(section)
	owner := readOwner(path)
	if owner == "" || owner == a.routerID {
		return nil
	}
	plan := a.planWith(name, nil)
	foreign := plan.QueuesOfOwner(owner, sectionsIn(withStoredText(a.currentConfig, plan.StoredText()), name))
	if len(foreign) == 0 {
		return nil
	}
	if most := 3; len(foreign) > most {
		foreign = append(foreign[:most], "...")
	}
	return fmt.Errorf("%s belongs to router %s, and has queues or topics of that router (%s), which router %s would take over. "+
		"If it is a copy of that router's disk, move it away and start with an empty dataDir. "+
		"If this router replaces that one, delete the file %s, and it keeps them with their messages",
		filepath.Dir(path), owner, strings.Join(foreign, ", "), a.routerID, path)
}

// withStoredText returns the configuration that a follower has once it has adopted its store's shared
// text, which may be nil. Under a new id, a follower does not find its copy of the shared file.
func withStoredText(cfg *config.Config, stored *config.SharedText) *config.Config {
	if cfg.SharedConfiguration() == nil || !stored.Supersedes(cfg.Shared) {
		return cfg
	}
	text, err := stored.Reparsed()
	if err != nil {
		return cfg
	}
	merged, err := cfg.WithShared(text)
	if err != nil {
		return cfg
	}
	return merged
}

// recordOwner makes a broker's dataDir name this router, or no router if the id is not configured
// and so changes at each start.
func (a *Agent) recordOwner(section *config.Entity) {
	path, id := a.ownerPath(section), ""
	if a.currentConfig.Router().IsGiven("id") {
		id = a.routerID
	}
	var err error
	switch {
	case path == "" || readOwner(path) == id:
	case id == "":
		err = os.Remove(path)
	default:
		err = diskio.Replace(path, []byte(id+"\n"), diskio.ReplaceOptions{Durable: true})
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		a.warningf("Broker %s cannot record the router's id in its dataDir, and tries again at the next start: %s", section.Str("name"), oneLine(err))
	}
}
