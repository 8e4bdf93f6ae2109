package config

import (
	"reflect"
	"slices"
)

// This file derives the protections that a file gets by setting them up, without a second switch
// (SEC 4.8, 6.12). A derived value is never among an entity's Given, so an export leaves it out.

// RequiresLogin returns the effective authenticatePeer of a listener. hasPasswords says whether the
// router can check a password there, which may depend on files other than the configuration.
func (e *Entity) RequiresLogin(hasPasswords bool) bool {
	switch {
	case e.IsGiven("authenticatePeer"):
		return e.Bool("authenticatePeer")
	case e.InvitesAnonymous(), e.Has("cluster"): // the members of a cluster have no passwords
		return false
	}
	return hasPasswords || e.Str("saslMechanisms") != "" || e.Str("tokenIssuer") != "" || e.Str("saslPlugin") != ""
}

// hasUsersFile reports whether the router among entities has a usersFile. Warnings use it for
// hasPasswords, because this package does not read the SASL configuration.
func hasUsersFile(entities []*Entity) bool {
	return slices.ContainsFunc(entities, func(e *Entity) bool { return e.Type.Name == "router" && e.Str("usersFile") != "" })
}

// implyTLS sets requireSsl for a listener with an sslProfile, unless its section asks for unencrypted connections.
func (e *Entity) implyTLS() {
	allowsPlainText := e.IsGiven("requireEncryption") && !e.Bool("requireEncryption")
	if e.Str("sslProfile") != "" && !e.IsGiven("requireSsl") && !allowsPlainText {
		e.Attrs["requireSsl"] = true
	}
}

// EnablesVhosts returns the effective enableVhostPolicy of a policy section. hasVhosts says whether
// the router has a vhost. A policyDir counts even while it is empty, because a failed mount must not
// open the router.
func (e *Entity) EnablesVhosts(hasVhosts bool) bool {
	return e.Bool("enableVhostPolicy") || (!e.IsGiven("enableVhostPolicy") && (hasVhosts || e.Str("policyDir") != ""))
}

// implyPolicy sets enableVhostPolicy for the file's own vhosts, so that it stays on if requests delete them.
func (c *Config) implyPolicy() {
	if p := c.Policy(); p != nil {
		p.Attrs["enableVhostPolicy"] = p.EnablesVhosts(c.first("vhost") != nil)
	}
}

// meaningfulIfGiven lists the attributes whose default value has another effect if a section states it.
var meaningfulIfGiven = []string{"authenticatePeer", "enableVhostPolicy", "metrics"}

// HasSameSettings reports whether two entities of one type have the same effect.
func (e *Entity) HasSameSettings(o *Entity) bool {
	return reflect.DeepEqual(e.Attrs, o.Attrs) &&
		!slices.ContainsFunc(meaningfulIfGiven, func(name string) bool { return e.IsGiven(name) != o.IsGiven(name) })
}
