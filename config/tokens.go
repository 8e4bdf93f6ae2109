package config

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"qdrouter/internal/base/safetext"
)

func checkTokenIssuer(e *Entity) (errs []error) {
	refuse := func(attr, format string, args ...any) {
		errs = append(errs, attrErrorf(e.Type, attr, "Invalid value for '%s': %s", attr, fmt.Sprintf(format, args...)))
	}
	if strings.ContainsAny(e.Str("name"), ":,") {
		refuse("name", "it must not contain a colon or comma, because it becomes part of user and group names")
	}
	for _, attr := range []string{"issuer", "audience", "audienceClaim", "userClaim", "userPrefix", "jwksUrl", "jwksFile"} {
		if e.Has(attr) && e.Str(attr) == "" {
			refuse(attr, "it is empty")
		}
	}
	if e.Int("maxLifetimeSeconds") < 0 {
		refuse("maxLifetimeSeconds", "it is negative")
	}
	required := e.Map("requiredClaims")
	for _, claim := range slices.Sorted(maps.Keys(required)) {
		if claim == "" || !isClaimValue(required[claim]) {
			refuse("requiredClaims", "the claim '%s' needs a name, and a value or a list of values; write a nested claim with dots", claim)
		}
	}
	if e.Has("jwksFile") {
		for _, attr := range []string{"jwksUrl", "sslProfile", "fetchTokenFile"} {
			if e.Has(attr) {
				refuse(attr, "no keys are fetched if jwksFile is set")
			}
		}
		return errs
	}
	attr := "issuer"
	if e.Has("jwksUrl") {
		attr = "jwksUrl"
	}
	if u, err := url.Parse(e.Str(attr)); e.Str(attr) != "" && (err != nil || u.User != nil || !safetext.IsProtectedURL(u)) {
		refuse(attr, "the keys cannot be fetched from '%s': it must be an https URL, or an http URL on loopback, without a password", safetext.RedactURL(e.Str(attr)))
	}
	return errs
}

// isClaimValue reports whether a value is a scalar or a list of scalars, and nothing in it is empty.
func isClaimValue(value any) bool {
	items, isList := value.([]any)
	if !isList {
		items = []any{value}
	}
	return len(items) > 0 && !slices.ContainsFunc(items, func(item any) bool { text, _ := toString(item); return text == "" })
}

// checkTokenFile refuses a token in place of the name of its file, which management would show.
func checkTokenFile(e *Entity, attr string) []error {
	if path := e.Str(attr); safetext.RedactTokens(path) != path {
		return []error{attrErrorf(e.Type, attr, "Invalid value for '%s': it must be the name of a file, not the token", attr)}
	}
	return nil
}

// checkAlternatives refuses an entity that sets both attributes.
func checkAlternatives(e *Entity, attr, other string) []error {
	if e.Str(attr) != "" && e.Str(other) != "" {
		return []error{attrErrorf(e.Type, attr, "Invalid value for '%s': it cannot be combined with %s", attr, other)}
	}
	return nil
}

// checkTokenGroups returns why the items of a group's tokenGroups are invalid, or "".
func checkTokenGroups(items []string) string {
	for _, item := range items {
		if issuer, value, _ := strings.Cut(item, ":"); issuer == "" || value == "" {
			return fmt.Sprintf("policy key 'tokenGroups' item '%s' must be the name of a tokenIssuer, a colon, and a value of its groupsClaim", item)
		}
	}
	return ""
}

// groupIssuers returns the tokenIssuer sections whose tokens select groups.
func (c *Config) groupIssuers() []*Entity {
	return slices.DeleteFunc(slices.Clone(c.Of("tokenIssuer")), func(e *Entity) bool { return e.Str("groupsClaim") == "" })
}
