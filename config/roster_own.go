package config

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"qdrouter/config/roster"
)

// This file derives a hub's or site's entities from the roster section of its own file (CFG 2.9). They are
// ordinary entities from then on, so --check, reloads and management need no special case.

const (
	// HubsProfile names the TLS settings with which a router presents its key, and accepts only a hub.
	HubsProfile = "$hubs"
	// SitesProfile names the TLS settings with which a hub presents its key, and accepts only a site.
	SitesProfile = "$sites"

	// DefaultRosterPort is the port on which a hub listens for sites.
	DefaultRosterPort = 5702
)

// Roster returns the roster section of the router's own file, or nil.
func (c *Config) Roster() *Entity { return c.first("roster") }

// IsSite reports whether the router has a roster section that names hubs.
func (c *Config) IsSite() bool { return isSiteSection(c.Roster()) }

// IsHub reports whether the router has a roster section that admits sites.
func (c *Config) IsHub() bool { return c.Roster() != nil && !c.IsSite() }

func isSiteSection(e *Entity) bool { return e != nil && e.Has("hubs") }

// IsOfRoster reports whether the roster section implies the entity: a hub's listener for sites, a site's
// connector to a hub, or the sharedConfiguration of either.
func (e *Entity) IsOfRoster() bool { return e.ofRoster }

// HubAddresses returns the addresses in a site's roster section.
func (e *Entity) HubAddresses() []string { return splitIDs(e.Str("hubs")) }

// HubAddress returns the address, as it was written, of a connector that a roster section implies.
func (e *Entity) HubAddress() string { return strings.TrimPrefix(e.Str("name"), uplinkPrefix) }

const uplinkPrefix = "roster.to."

// HubKeys returns the fingerprints in a site's roster section.
func (e *Entity) HubKeys() []string { return splitIDs(e.Str("hubKey")) }

// WithProvenHubs returns a site's configuration with connectors to these addresses, in place of those in
// its own file. It always has connectors to the addresses in its shared text too.
func (c *Config) WithProvenHubs(addresses []string) (*Config, error) {
	return c.NotingProvenHubs(addresses).merge(c.Shared, c.brokerTexts)
}

// NotingProvenHubs is WithProvenHubs for addresses that change no connector before the next text.
func (c *Config) NotingProvenHubs(addresses []string) *Config {
	changed := *c
	changed.provenHubs = addresses
	return &changed
}

// checkRosterSection validates the attributes of a roster section.
func checkRosterSection(e *Entity) (errs []error) {
	refuse := func(attr, format string, args ...any) { errs = append(errs, attrErrorf(e.Type, attr, format, args...)) }
	if (e.Str("keyFile") == "") == (e.Str("sslProfile") == "") {
		refuse("", "set either keyFile or sslProfile")
	}
	if !isSiteSection(e) {
		for _, attr := range []string{"hubKey", "joinedAt"} {
			if e.Has(attr) {
				refuse(attr, "only a site has this attribute: add hubs for a site, or remove %s for a hub", attr)
			}
		}
		if port := e.Int("port"); port < 0 || port > 65535 {
			refuse("port", "%d is not a port", port)
		}
		return errs
	}
	for _, attr := range []string{"host", "port"} {
		if e.Has(attr) {
			refuse(attr, "a site does not listen for other sites: remove %s for a site, or hubs for a hub", attr)
		}
	}
	if len(e.HubAddresses()) == 0 {
		refuse("hubs", "list at least one HOST:PORT")
	}
	for _, address := range e.HubAddresses() {
		if err := CheckHubAddress(address); err != nil {
			refuse("hubs", "%v", err)
		}
	}
	if e.Has("keyFile") != (len(e.HubKeys()) > 0) {
		refuse("hubKey", "a site has hubKey if, and only if, it has a keyFile")
	}
	for _, key := range e.HubKeys() {
		if err := roster.CheckKey(key); err != nil {
			refuse("hubKey", "%v", err)
		}
	}
	return errs
}

// CheckHubAddress returns an error unless an address is a host and a port.
func CheckHubAddress(address string) error {
	host, port := splitAddress(address)
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || !hostName.MatchString(host) {
		return errors.New("'" + address + "' does not have the form HOST:PORT")
	}
	return nil
}

// addRosterEntities adds what the roster section among entities implies, and gives the router its mode.
func (l *loader) addRosterEntities(entities []*Entity, faulty map[string]bool) []*Entity {
	own := &Config{Entities: entities}
	section, router := own.Roster(), own.Router()
	if section == nil || router == nil {
		return entities
	}
	mode := "interior"
	if own.IsSite() {
		mode = "edge"
	}
	if !router.IsGiven("mode") {
		router.Attrs["mode"] = mode
	}
	if err := checkRosterRouter(own, mode, faulty); err != nil {
		l.addProblems(section, section.Given, err)
		return entities
	}
	imply := func(kind string, attrs map[string]any) {
		e, _, err := Normalize(TypeByName(kind), attrs)
		l.addProblems(section, section.Given, err)
		e.File, e.Line, e.ofRoster = section.File, section.Line, true
		entities = append(entities, e)
	}
	if own.SharedConfiguration() == nil {
		imply("sharedConfiguration", nil)
	}
	if own.first("broker") == nil && !faulty["broker"] {
		entities = append(entities, NewBroker())
	}
	if own.IsHub() {
		port := int64(DefaultRosterPort)
		if section.Has("port") {
			port = section.Int("port")
		}
		imply("listener", map[string]any{"name": "roster.sites", "host": section.Attrs["host"], "port": port, "role": "edge",
			"sslProfile": cmp.Or(section.Str("sslProfile"), SitesProfile), "saslMechanisms": "EXTERNAL", "requireSsl": true, "authenticatePeer": true})
		if section.Has("keyFile") {
			implyHubsKey(entities)
		}
		return entities
	}
	addresses := l.config.provenHubs
	if addresses == nil {
		addresses = section.HubAddresses()
	}
	for _, address := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(addresses, l.config.Shared.Roster().HubAddresses())))) {
		host, port := splitAddress(address)
		imply("connector", map[string]any{"name": uplinkPrefix + address, "host": host, "port": port, "role": "edge",
			"sslProfile": cmp.Or(section.Str("sslProfile"), HubsProfile), "saslMechanisms": "EXTERNAL"})
	}
	return entities
}

// checkRosterRouter returns why the rest of a router's own file does not fit its roster section.
func checkRosterRouter(own *Config, mode string, faulty map[string]bool) error {
	section, router := own.Roster(), own.Router()
	refuse := func(attr, format string, args ...any) error { return attrErrorf(section.Type, attr, format, args...) }
	hasProfile := func(names ...string) bool {
		return slices.ContainsFunc(own.Of("sslProfile"), func(e *Entity) bool { return slices.Contains(names, e.Str("name")) })
	}
	switch err := roster.CheckName(router.Str("id")); {
	case !router.IsGiven("id"):
		return refuse("", "the router section needs an id, under which the shared file lists the router")
	case own.IsSite() && err != nil:
		return refuse("", "the router's id is the name of its site, and %v", err)
	case router.Str("mode") != mode:
		return refuse("", "a roster section %s the attribute hubs needs mode %s: remove the mode %s from the router section",
			map[bool]string{true: "with", false: "without"}[own.IsSite()], mode, router.Str("mode"))
	case own.IsSite() && own.SharedConfiguration() != nil:
		return refuse("", "a site gets the shared file from its hubs: remove the sharedConfiguration section")
	case own.IsSite() && slices.ContainsFunc(own.Of("connector"), func(e *Entity) bool { return e.Str("role") == "edge" }):
		return refuse("", "a site connects to its hubs by itself: remove the connectors of role edge")
	case section.Has("sslProfile") && !hasProfile(section.Str("sslProfile")) && !faulty["sslProfile"]:
		return refuse("sslProfile", "Cannot find sslProfile '%s'", section.Str("sslProfile"))
	case hasProfile(HubsProfile, SitesProfile):
		return refuse("", "the names %s and %s are reserved: rename that sslProfile", HubsProfile, SitesProfile)
	}
	return nil
}

// loginAttributes are the attributes by which a listener or connector says how its routers log in.
var loginAttributes = []string{"sslProfile", "saslMechanisms", "authenticatePeer", "requireSsl", "requireEncryption", "saslPlugin",
	"tokenIssuer", "managers", "saslUsername", "saslPassword", "saslTokenFile", "http"}

// implyHubsKey secures a hub's clusters and inter-router connections with the hubs' key, unless their sections
// say how routers log in.
func implyHubsKey(entities []*Entity) {
	for _, e := range entities {
		isLink := (e.Type.Name == "listener" || e.Type.Name == "connector") && e.Str("role") == "inter-router"
		if (!isLink && e.Type.Name != "brokerCluster") || slices.ContainsFunc(loginAttributes, e.IsGiven) {
			continue
		}
		e.Attrs["sslProfile"] = HubsProfile
		if isLink {
			e.Attrs["saslMechanisms"] = "EXTERNAL"
		}
		if e.Type.Name == "listener" {
			e.Attrs["requireSsl"] = true
		}
	}
}
