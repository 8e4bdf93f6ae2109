package config

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// A translator converts the sections of releases before 1.19 to those of 1.19 (CFG B31). Deprecated names that 1.19 still accepts
// are left to Normalize.
type translator struct {
	out      []*section
	line     int // first line of the current section
	warnings []lineWarning
	errors   []*syntaxError
}

func translate(sections []*section) *translator {
	t := &translator{}
	var containers []*section
	for _, s := range sections {
		if s.name == "container" {
			containers = append(containers, s)
			continue
		}
		t.translateSection(s)
	}
	for _, s := range containers {
		t.mergeContainer(s)
	}
	return t
}

func (t *translator) translateSection(s *section) {
	t.line = s.line
	if !t.stripSkupper(s) {
		return
	}
	switch s.name {
	case "router":
		t.renameAttr(s, "routerId", "id")
		t.ignoreAttr(s, "mobileAddrMaxAge")
	case "listener":
		t.translateAddr(s)
		t.translateRole(s)
		t.translateRequirePeerAuth(s)
		t.translateAllowUnsecured(s)
		t.ignoreAttr(s, "allowNoSasl")
		t.extractProfile(s)
	case "connector":
		t.translateAddr(s)
		t.translateRole(s)
		t.renameAttr(s, "socketAddressFamily", "protocolFamily")
		t.extractProfile(s)
	case "linkRoute", "autoLink":
		t.renameAttr(s, "containerID", "containerId")
	case "policy":
		t.translatePolicy(s)
	case "log":
		if a := s.get("module"); a != nil && slices.Contains(removedLogModules, fmt.Sprint(a.value)) {
			t.warnf(Deprecation, "Value '%v' of attribute 'module' of entity 'log' is no longer part of the schema; treated as a module without events", a.value)
			return
		}
	case "fixedAddress":
		s = t.translateFixedAddress(s)
	case "linkRoutePattern":
		t.translateLinkRoutePattern(s)
		return
	case "waypoint":
		t.warnRemovedSection(s, "absent")
		return
	case "policyRuleset":
		t.errorf(s, s.line, "", "Entity 'policyRuleset' is no longer part of the schema; write a 'vhost', whose structure is different")
		return
	case "tcpListener", "tcpConnector", "listenerAddress", "httpListener", "httpConnector":
		t.errorf(s, s.line, "", "No such entity type '%s'", LongName(s.name)) // CFG B17
		t.errors[len(t.errors)-1].plain = "only AMQP is supported; the TCP and HTTP adaptors of skupper-router and of releases up to 1.18 are not available"
		return
	}
	if s != nil {
		t.out = append(t.out, s)
	}
}

// removedLogModules are the log modules that only older releases had.
var removedLogModules = []string{"CONFIG", "DISPATCH", "TCP_ADAPTOR", "HTTP_ADAPTOR"}

func (t *translator) warnf(kind WarningKind, format string, args ...any) {
	t.warnings = append(t.warnings, lineWarning{t.line, fmt.Sprintf(format, args...), kind})
}

func (t *translator) errorf(s *section, line int, attr, format string, args ...any) {
	t.errors = append(t.errors, &syntaxError{line: line, section: s.name, attr: attr, text: fmt.Sprintf(format, args...)})
}

func (t *translator) warnRemovedAttr(s *section, attr, as string) {
	t.warnf(Deprecation, "Attribute '%s' of entity '%s' is no longer part of the schema; treated as %s", attr, s.name, as)
}

func (t *translator) warnRemovedSection(s *section, as string) {
	t.warnf(Deprecation, "Entity '%s' is no longer part of the schema; treated as %s", s.name, as)
}

// renameAttr gives an attribute its new name. Setting both names is an error.
func (t *translator) renameAttr(s *section, old, name string) {
	a := s.take(old)
	if a == nil || a.value == nil {
		return
	}
	t.warnRemovedAttr(s, old, "'"+name+"'")
	if s.get(name) != nil {
		t.errorf(s, a.line, old, "%s: Both '%s' and '%s' cannot be specified for entity '%s'", LongName(s.name), old, name, s.name)
		return
	}
	s.add(name, a.value, a.line)
}

func (t *translator) ignoreAttr(s *section, attr string) {
	if s.take(attr) != nil {
		t.warnRemovedAttr(s, attr, "absent")
	}
}

// takeBool removes a boolean attribute and returns its value. ok is false if it is absent or invalid.
func (t *translator) takeBool(s *section, attr string) (value, ok bool) {
	a := s.take(attr)
	if a == nil || a.value == nil {
		return false, false
	}
	value, msg := toBool(toBasicType(a.value))
	if msg != "" {
		t.errorf(s, a.line, attr, "%s: %s", LongName(s.name), msg)
		return false, false
	}
	return value, true
}

// translateAddr translates addr to host. If both are set, the one that is not 127.0.0.1 wins.
func (t *translator) translateAddr(s *section) {
	a := s.take("addr")
	if a == nil || a.value == nil {
		return
	}
	t.warnRemovedAttr(s, "addr", "'host'")
	host := s.get("host")
	switch {
	case host == nil:
	case a.value == "127.0.0.1" || a.value == host.value:
		return
	case host.value != "127.0.0.1":
		t.errorf(s, a.line, "addr", "%s: 'addr' is '%v' but 'host' is '%v'", LongName(s.name), a.value, host.value)
		return
	}
	s.add("host", a.value, a.line)
}

func (t *translator) translateRole(s *section) {
	for old, name := range map[string]string{"on-demand": "route-container", "edge-uplink": "edge"} {
		if a := s.get("role"); a != nil && a.value == old {
			t.warnf(Deprecation, "Value '%s' of attribute 'role' of entity '%s' is no longer part of the schema; treated as '%s'", old, s.name, name)
			a.value = name
		}
	}
}

func (t *translator) translateRequirePeerAuth(s *section) {
	value, ok := t.takeBool(s, "requirePeerAuth")
	if !ok {
		return
	}
	t.warnRemovedAttr(s, "requirePeerAuth", "'authenticatePeer'")
	if value {
		s.add("authenticatePeer", true, s.line)
	}
}

func (t *translator) translateAllowUnsecured(s *section) {
	value, ok := t.takeBool(s, "allowUnsecured")
	if !ok {
		return
	}
	if value {
		t.warnRemovedAttr(s, "allowUnsecured", "absent")
		return
	}
	t.warnRemovedAttr(s, "allowUnsecured", "'requireEncryption: yes', with an sslProfile also 'requireSsl: yes'")
	s.add("requireEncryption", true, s.line)
	if s.get("sslProfile") != nil || slices.ContainsFunc(profileAttrs, func(a string) bool { return s.get(a) != nil }) {
		s.add("requireSsl", true, s.line)
	}
}

// profileAttrs are the sslProfile attributes that older releases set directly in listeners and connectors.
var profileAttrs = []string{"certDb", "certFile", "keyFile", "password", "passwordFile", "uidFormat", "displayNameFile"}

// extractProfile moves the profileAttrs of a listener or connector to a new sslProfile.
func (t *translator) extractProfile(s *section) {
	profile := &section{name: "sslProfile", line: s.line}
	for _, name := range profileAttrs {
		if a := s.take(name); a != nil {
			profile.attrs = append(profile.attrs, *a)
			if s.get("sslProfile") != nil {
				t.warnRemovedAttr(s, name, "absent, because there is an 'sslProfile'")
			} else {
				t.warnRemovedAttr(s, name, "an sslProfile of this "+s.name)
			}
		}
	}
	if len(profile.attrs) == 0 || s.get("sslProfile") != nil {
		return
	}
	name := s.name + "-of-line-" + strconv.Itoa(s.line)
	profile.add("name", name, s.line)
	s.add("sslProfile", name, s.line)
	t.out = append(t.out, profile)
}

// translatePolicy translates the attributes of releases up to 0.6.1.
func (t *translator) translatePolicy(s *section) {
	if a := s.get("maximumConnections"); a != nil {
		if n, msg := toInt(toBasicType(a.value)); msg == "" && n == 0 {
			a.value = int64(math.MaxInt32) // 0 meant no limit
		}
	}
	t.renameAttr(s, "maximumConnections", "maxConnections")
	t.renameAttr(s, "policyFolder", "policyDir")
	t.renameAttr(s, "enableAccessRules", "enableVhostPolicy")
	enabled, given := t.takeBool(s, "defaultApplicationEnabled")
	if given {
		t.warnRemovedAttr(s, "defaultApplicationEnabled", "part of 'defaultVhost'")
	}
	if s.get("defaultApplication") != nil {
		t.renameAttr(s, "defaultApplication", "defaultVhost")
		if a := s.get("defaultVhost"); !enabled && a != nil {
			a.value = ""
		}
	} else if given && !enabled && s.get("defaultVhost") == nil {
		s.add("defaultVhost", "", s.line)
	}
}

// containerAttrs maps the attributes of the obsolete container section to those of the router section.
var containerAttrs = map[string]string{
	"containerName":  "id",
	"workerThreads":  "workerThreads",
	"saslConfigPath": "saslConfigDir",
	"saslConfigName": "saslConfigName",
	"debugDump":      "debugDumpFile",
}

// mergeContainer copies the attributes of a container section to the router section, unless the router section sets them.
func (t *translator) mergeContainer(s *section) {
	t.line = s.line
	t.warnRemovedSection(s, "attributes of 'router'")
	i := slices.IndexFunc(t.out, func(s *section) bool { return s.name == "router" })
	if i < 0 {
		i = len(t.out)
		t.out = append(t.out, &section{name: "router", line: s.line})
	}
	router := t.out[i]
	routerType := TypeByName("router")
	for _, a := range s.attrs {
		name, ok := containerAttrs[a.name]
		if !ok {
			t.errorf(s, a.line, a.name, "%s: Unknown attribute '%s' for '%s'", LongName(s.name), a.name, LongName(s.name))
			continue
		}
		old := routerType.Attribute(name).DeprecationName
		if router.get(name) == nil && (old == "" || router.get(old) == nil) {
			router.add(name, a.value, a.line)
		}
	}
}

// translateFixedAddress returns the address section that replaces s, or nil.
func (t *translator) translateFixedAddress(s *section) *section {
	word := func(attr, absent string) string {
		if a := s.get(attr); a != nil && a.value != nil {
			return fmt.Sprint(a.value)
		}
		return absent
	}
	out := &section{name: "address", line: s.line}
	for _, a := range s.attrs {
		switch a.name {
		case "prefix", "name":
			out.attrs = append(out.attrs, a)
		case "phase", "fanout", "bias":
		default:
			t.errorf(s, a.line, a.name, "%s: Unknown attribute '%s' for '%s'", LongName(s.name), a.name, LongName(s.name))
		}
	}
	if s.get("phase") != nil || word("prefix", "") == "/" {
		t.warnRemovedSection(s, "absent, because it has a phase or is for all addresses")
		return nil
	}
	distribution := ""
	switch fanout, bias := word("fanout", "multiple"), word("bias", "closest"); {
	case fanout == "multiple":
		distribution = "multicast"
	case fanout == "single" && bias == "closest":
		distribution = "closest"
	case fanout == "single" && bias == "spread":
		distribution = "balanced"
	case fanout != "single":
		t.errorf(s, s.get("fanout").line, "fanout", "%s: Invalid value for enum['multiple', 'single']: %s", LongName(s.name), pythonQuote(fanout))
		return nil
	default:
		t.errorf(s, s.get("bias").line, "bias", "%s: Invalid value for enum['closest', 'spread']: %s", LongName(s.name), pythonQuote(bias))
		return nil
	}
	t.warnRemovedSection(s, fmt.Sprintf("'address' with distribution '%s'", distribution))
	out.add("distribution", distribution, s.line)
	return out
}

// translateLinkRoutePattern adds a linkRoute for each direction.
func (t *translator) translateLinkRoutePattern(s *section) {
	out := section{name: "linkRoute", line: s.line}
	directions := []string{"in", "out"}
	for _, a := range s.attrs {
		switch a.name {
		case "prefix", "name":
			out.attrs = append(out.attrs, a)
		case "connector":
			out.add("connection", a.value, a.line)
		case "dir":
			switch dir := strings.TrimSpace(fmt.Sprint(a.value)); dir {
			case "both":
			case "in", "out":
				directions = []string{dir}
			default:
				t.errorf(s, a.line, "dir", "%s: Invalid value for enum['in', 'out', 'both']: %s", LongName(s.name), pythonQuote(dir))
				return
			}
		default:
			t.errorf(s, a.line, a.name, "%s: Unknown attribute '%s' for '%s'", LongName(s.name), a.name, LongName(s.name))
		}
	}
	t.warnRemovedSection(s, "one 'linkRoute' for each direction")
	for _, dir := range directions {
		route := section{name: out.name, line: out.line, attrs: slices.Clone(out.attrs)}
		if name := route.get("name"); name != nil && len(directions) == 2 {
			name.value = fmt.Sprintf("%v-%s", name.value, dir) // names are unique
		}
		route.add("direction", dir, s.line)
		t.out = append(t.out, &route)
	}
}
