package config

import (
	"fmt"
	"slices"
)

// skupper-router forked from Qpid Dispatch after 1.19. Each setting that it has added since is either ignored with a warning or,
// where ignoring it would be unsafe, refused (CFG B34).
var (
	// skupperIgnored lists the ignored attributes by section. A nil list means that the whole section is ignored.
	skupperIgnored = map[string][]string{
		"router":     {"vanId", "unreachableHoldoffSeconds", "dataConnectionCount", "dropTcpConnections"},
		"sslProfile": {"ordinal", "oldestValidOrdinal"},
		"site":       nil,
		"network":    nil,
	}
	skupperLogModules = []string{"FLOW_LOG", "ADDRESS_WATCH", "HTTP1_OBSERVER", "HTTP2_OBSERVER", "HTTP2_DECODER"}

	skupperRoles = map[string]string{
		"inter-edge":    "an edge router can connect only to interior routers; use role 'edge'",
		"inter-network": "all connected routers form one network; use role 'inter-router'",
	}
)

const noProxies = "connectors cannot use HTTP proxies"

// stripSkupper removes skupper-router settings from a section, with a warning or an error for each. It reports whether to keep the
// section.
func (t *translator) stripSkupper(s *section) bool {
	ignore := func(what string) { t.warnf(LikelyMistake, "%s is specific to skupper-router and is ignored", what) }
	refuse := func(line int, attr, why string) {
		t.errorf(s, line, attr, "this skupper-router setting is not supported: %s", why)
	}
	attrs, known := skupperIgnored[s.name]
	if known && attrs == nil {
		ignore("Entity '" + s.name + "'")
		return false
	}
	for _, name := range attrs {
		if s.take(name) != nil {
			ignore(fmt.Sprintf("Attribute '%s' of entity '%s'", name, s.name))
		}
	}
	switch s.name {
	case "log":
		if a := s.get("module"); a != nil && slices.Contains(skupperLogModules, fmt.Sprint(a.value)) {
			ignore(fmt.Sprintf("Log module '%v'", a.value))
			return false
		}
	case "proxyProfile":
		refuse(s.line, "", noProxies)
		return false
	case "listener", "connector":
		if a := s.take("proxyProfile"); a != nil {
			refuse(a.line, a.name, noProxies)
		}
		if a := s.get("role"); a != nil {
			if why := skupperRoles[fmt.Sprint(a.value)]; why != "" {
				refuse(a.line, a.name, why)
				s.take(a.name)
			}
		}
	}
	return true
}
