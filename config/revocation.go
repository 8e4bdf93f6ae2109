package config

import (
	"path/filepath"
	"slices"
)

// checkRevocationLists refuses a listener's sslProfile that lacks a crlFile although another profile
// has one for the same CAs. The listener would admit the revoked peers (SEC 2.9).
func checkRevocationLists(profile *Entity, entities []*Entity) error {
	cas := profile.Str("caCertFile")
	isUser := func(e *Entity) bool { return e.Type.Name == "listener" && e.Str("sslProfile") == profile.Str("name") }
	if cas == "" || profile.Str("crlFile") != "" || !slices.ContainsFunc(entities, isUser) {
		return nil
	}
	for _, other := range entities {
		if other.Str("crlFile") != "" && filepath.Clean(other.Str("caCertFile")) == filepath.Clean(cas) {
			return attrErrorf(profile.Type, "caCertFile", "'%s' would admit the certificates that '%s' refuses as revoked, because both trust the same CAs: set crlFile in both",
				profile.Str("name"), other.Str("name"))
		}
	}
	return nil
}
