package config

import (
	"fmt"
	"net/url"
	"strings"
	"unicode"
)

// AllowedOrigins returns the items of a listener's allowedOrigins as a browser writes them in the
// Origin header: in lower case, and without the scheme's default port (WEB 3.2).
func (e *Entity) AllowedOrigins() (origins []string, err error) {
	for item := range strings.FieldsSeq(strings.ReplaceAll(e.Str("allowedOrigins"), ",", " ")) {
		origin := strings.TrimSuffix(strings.ToLower(item), "/")
		if origin != "*" {
			u, err := url.Parse(origin)
			if err != nil || u.Hostname() == "" || origin != u.Scheme+"://"+u.Host ||
				strings.ContainsFunc(origin, func(r rune) bool { return r == '*' || r > unicode.MaxASCII }) {
				return nil, fmt.Errorf("%q is neither * nor an origin such as https://app.example.com or http://localhost:3000", item)
			}
			origin = strings.TrimSuffix(origin, map[string]string{"http": ":80", "https": ":443"}[u.Scheme])
		}
		origins = append(origins, origin)
	}
	return origins, nil
}

func checkOrigins(e *Entity) []error {
	origins, err := e.AllowedOrigins()
	switch {
	case err != nil:
		return []error{attrErrorf(e.Type, "allowedOrigins", "Invalid value for 'allowedOrigins': %v", err)}
	case len(origins) > 0 && e.IsForRouters():
		return []error{attrErrorf(e.Type, "allowedOrigins", "allowedOrigins not allowed for role %s: a web page cannot connect as a router", e.Str("role"))}
	}
	return nil
}

// dropRefuseWebPages ignores the attribute of 0.5.0 that allowedOrigins has replaced.
func (t *translator) dropRefuseWebPages(s *section) {
	if s.take("refuseWebPages") != nil {
		t.warnRemovedAttr(s, "refuseWebPages", "absent. Delete it: web pages of other origins need a password or token unless allowedOrigins lists them, and never connect as routers")
	}
}
