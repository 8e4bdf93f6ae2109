package config

import (
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxRouterID is the maximum length of a router id, in characters (CFG B29).
const maxRouterID = 127

// checkRouterID refuses an id that is too long or holds white space, control or
// unassigned characters (CFG B29, CFG 3.1).
func checkRouterID(e *Entity) []error {
	id := e.Str("id")
	if n := utf8.RuneCountInString(id); n > maxRouterID {
		return []error{&AttrError{Type: e.Type, Attr: "id",
			Msg: fmt.Sprintf("Router ID \"%s\" exceeds the maximum allowed length (%d characters)", id, maxRouterID)}}
	}
	for _, r := range id {
		if !unicode.In(r, unicode.L, unicode.M, unicode.N, unicode.P, unicode.S) {
			return []error{&AttrError{Type: e.Type, Attr: "id", Kind: "AttributeError",
				Msg: fmt.Sprintf("Router id attribute containing character '%c' in id '%s' is disallowed.", r, id)}}
		}
	}
	return nil
}

// generatedLength is the number of random characters in a generated id.
const generatedLength = 15

func generatedPrefix(mode string) string { return strings.ToUpper(mode[:1]) + mode[1:] + "_" }

// randomRouterID generates an id for a router that has none: its mode and random characters (CFG 3.1).
func randomRouterID(mode string) string { return generatedPrefix(mode) + rand.Text()[:generatedLength] }

// IsGeneratedID reports whether a router of that mode could have generated the id.
func IsGeneratedID(id, mode string) bool {
	random, ok := strings.CutPrefix(id, generatedPrefix(mode))
	return ok && len(random) == generatedLength && strings.Trim(random, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
}

// Identity returns the identity and the name of an entity (MG 5). If the entity has no name, Identity generates one, or returns ""
// where the rule calls for null. The counter function returns the next number for types with numeric identities, and is not called
// for other types.
func Identity(e *Entity, counter func() int64) (identity, name string) {
	short := e.Type.ShortName()
	name = e.Str("name")
	switch e.Type.Name {
	case "management":
		return "self", "self"
	case "policy":
		return "policy/None", "policy/None" // as in 1.19
	case "tracing", "sharedConfiguration", "roster":
		return short, short
	case "router":
		identity = short + "/" + e.Str("id")
	case "listener", "connector":
		identity = short + "/" + e.Str("host") + ":" + e.Str("port")
		if name != "" {
			identity += ":" + name
		}
	case "queue", "topic", "subscription", "replicationSource", "replicationBridge":
		return queueIdentity(e), name
	case "queueTemplate", "topicTemplate":
		identity = short + "/" + e.Str("broker") + "/" + e.Str("prefix")
	case "sslProfile", "authServicePlugin", "tokenIssuer", "broker", "brokerCluster":
		identity = short + "/" + name
	case "log":
		identity = short + "/" + e.Str("module")
	case "vhost", "vhostStats":
		identity = short + "/" + e.Str("hostname")
	case "dummy", "console":
		identity = short + "/" + strconv.FormatInt(counter(), 10)
	default: // held by the core
		identity = strconv.FormatInt(counter(), 10)
		if name == "" && e.File != "" {
			name = short + "/" + identity
		}
		return identity, name
	}
	if name == "" {
		name = identity
	}
	return identity, name
}
