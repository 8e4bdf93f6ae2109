package config

import (
	"fmt"
	"slices"
	"strings"
)

// The names that ended with Dispatch 0.x are errors that name their replacement (CFG B31). None is
// ignored, because several of them protected a listener.

// removedSections has the replacement of each removed section.
var removedSections = map[string]string{
	"container":        "move its attributes to the 'router' section, where containerName is 'id'",
	"fixedAddress":     "use an 'address' section with distribution 'multicast', 'closest' or 'balanced'",
	"linkRoutePattern": "use one 'linkRoute' section for each direction, where connector is 'connection'",
	"waypoint":         "use an 'address' section with 'waypoint: yes', and an 'autoLink' for each direction",
	"policyRuleset":    "use a 'vhost' section, whose structure is different",
}

// removedAttrs lists the removed attributes, and the removed values of existing attributes.
var removedAttrs = []struct{ sections, attr, value, replacement string }{
	{"router", "routerId", "", "use 'id'"},
	{"router", "mobileAddrMaxAge", "", "delete it, because it had no effect"},
	{"listener", "requirePeerAuth", "", "use 'authenticatePeer'"},
	{"listener", "allowUnsecured", "", "for 'no', use 'requireEncryption: yes', and with an sslProfile also 'requireSsl: yes'"},
	{"listener", "allowNoSasl", "", "delete it; 'authenticatePeer' decides whether clients must authenticate"},
	{"listener connector", "certDb", "", inProfile("caCertFile")},
	{"listener connector", "certFile", "", inProfile("certFile")},
	{"listener connector", "keyFile", "", inProfile("privateKeyFile")},
	{"listener connector", "password", "", inProfile("password")},
	{"listener connector", "passwordFile", "", inProfile("passwordFile")},
	{"listener connector", "uidFormat", "", inProfile("uidFormat")},
	{"listener connector", "displayNameFile", "", inProfile("uidNameMappingFile")},
	{"listener connector", "role", "on-demand", "use 'route-container'"},
	{"policy", "maximumConnections", "", "use 'maxConnections', where 0 does not mean unlimited"},
	{"policy", "policyFolder", "", "use 'policyDir'"},
	{"policy", "enableAccessRules", "", "use 'enableVhostPolicy'"},
	{"policy", "defaultApplication", "", "use 'defaultVhost'"},
	{"policy", "defaultApplicationEnabled", "", "use 'defaultVhost', which an empty value disables"},
	{"log", "module", "CONFIG", "use 'DEFAULT', or delete the section"},
	{"log", "module", "DISPATCH", "use 'DEFAULT', or delete the section"},
}

func inProfile(attr string) string {
	return "set '" + attr + "' in an 'sslProfile' section, and name that in the attribute 'sslProfile'"
}

// refuseRemoved records an error for each removed name in a section, and takes those attributes out
// of it. It reports whether to check the rest of the section.
func (t *translator) refuseRemoved(s *section) bool {
	const removed = " of Dispatch 0.x is not supported: "
	if replacement := removedSections[s.name]; replacement != "" {
		t.refuseSection(s, "this section"+removed+replacement)
		return false
	}
	for _, r := range removedAttrs {
		a := s.get(r.attr)
		if a == nil || r.value != "" && a.value != r.value || !slices.Contains(strings.Fields(r.sections), s.name) {
			continue
		}
		e := &syntaxError{line: a.line, section: s.name, attr: r.attr}
		t.errors = append(t.errors, e)
		if r.value != "" {
			e.text = "the value '" + r.value + "'" + removed + r.replacement
			return false // without the attribute, the section would cause further errors
		}
		e.text = fmt.Sprintf("%s: Unknown attribute '%s' for '%[1]s'", LongName(s.name), r.attr) // 1.19's wording
		e.plain = "this attribute" + removed + r.replacement
		s.take(r.attr)
	}
	return true
}
