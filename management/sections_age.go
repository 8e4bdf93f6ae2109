package management

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"

	"qdrouter/config"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/safefile"
	"qdrouter/management/internal/sections"
)

// A restart must not make an outdated section lower a limit that drops messages (sections/outdated.go).
// A cluster member therefore stores when it first read its sections.

// sectionsReadName is the file in a member's dataDir that has a digest of the sections, and the time.
const sectionsReadName = "sections.read"

// noteSectionsRead records that the router has read the sections that its brokers store. file has them.
func (a *Agent) noteSectionsRead(file *config.Config) {
	digest, readAt := digestOfStoredSections(file), a.now().UnixMilli()
	var stale []string
	for _, b := range a.brokers() {
		if a.server.Cluster(b.Str("name")) == nil {
			continue
		}
		path := filepath.Join(b.Str("dataDir"), sectionsReadName)
		text, _ := safefile.Read(path, 1<<10) // without a readable file, the sections count as new
		var first int64
		if _, err := fmt.Sscanf(string(text), digest+" %d", &first); err == nil {
			readAt = min(readAt, first)
		} else {
			stale = append(stale, path)
		}
	}
	a.entities.firstReadAt = readAt
	for _, path := range stale {
		if err := diskio.Replace(path, fmt.Appendf(nil, "%s %d\n", digest, readAt), diskio.ReplaceOptions{Durable: true}); err != nil {
			sectionHost{a}.Warnf("Cannot record when this member has read its sections, so they count as edited after a restart: %v", err)
		}
	}
}

// digestOfStoredSections returns a hash of the router's own sections that a store keeps, in any order.
func digestOfStoredSections(file *config.Config) string {
	var digests []string
	for _, e := range storedSections(file) {
		if !e.IsShared() {
			digests = append(digests, e.Type.Name+sectionDigest(e))
		}
	}
	for _, e := range file.Of("broker") { // the sections inherit their broker's defaults
		digests = append(digests, fmt.Sprint(sections.DefaultsOf(e)))
	}
	slices.Sort(digests)
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, digests)))
}
