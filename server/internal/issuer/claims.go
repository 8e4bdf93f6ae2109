package issuer

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/go-jose/go-jose/v4/json" // refuses repeated keys, and matches names by case
	"github.com/go-jose/go-jose/v4/jwt"

	"qdrouter/amqp/sasl"
	"qdrouter/internal/bearer"
)

const (
	// clockSkew is how far the provider's clock may be ahead. The expiry has no such allowance: the connection would be closed at once.
	clockSkew = 30 * time.Second
	// maxUser is the length of the longest user claim, in bytes (OpenID Connect Core §2).
	maxUser = 255
)

// isForeign reports whether a payload names another issuer.
func (i *Issuer) isForeign(payload []byte) bool {
	var c struct {
		Issuer string `json:"iss"`
	}
	return json.Unmarshal(payload, &c) == nil && !i.hasName(c.Issuer)
}

func (i *Issuer) hasName(iss string) bool {
	return iss == i.Issuer || slices.Contains(i.IssuerAliases, iss)
}

// identify checks the claims of a token whose signature is valid.
func (i *Issuer) identify(headerType string, payload []byte) (bearer.Identity, error) {
	var registered jwt.Claims
	var all map[string]any
	if json.Unmarshal(payload, &registered) != nil || json.Unmarshal(payload, &all) != nil {
		return bearer.Identity{}, errors.New("the token's claims are invalid: iss, sub, aud and jti must be strings, exp, nbf and iat numbers, and no claim may be repeated")
	}
	user, userErr := i.userOf(all)
	groups, groupsErr := i.groupsOf(all)
	err := cmp.Or(i.checkRegistered(&registered), i.checkAudience(all), i.Type.check(headerType, all), i.checkRequired(all), userErr, groupsErr)
	if err != nil {
		return bearer.Identity{User: user}, err
	}
	if groups == nil && i.omitsGroups(all) {
		i.omissions.Do(func() { i.NoteOmittedGroups(user) })
	}
	return bearer.Identity{User: user, Issuer: i.Name, Groups: groups, Expires: registered.Expiry.Time()}, nil
}

func (i *Issuer) checkRegistered(c *jwt.Claims) error {
	now := time.Now()
	switch latest := now.Add(clockSkew); {
	case !i.hasName(c.Issuer):
		return fmt.Errorf("the token has a wrong issuer: %s instead of %s", quote(c.Issuer), quote(i.Issuer))
	case c.Expiry == nil:
		return errors.New("the token has no expiry time (exp)")
	case !now.Before(c.Expiry.Time()):
		return fmt.Errorf("%w: it was valid until %s", bearer.ErrExpired, formatDate(c.Expiry))
	case c.NotBefore.Time().After(latest):
		return fmt.Errorf("the token is not valid yet: its start time (nbf) %s is in the future", formatDate(c.NotBefore))
	case c.IssuedAt.Time().After(latest):
		return fmt.Errorf("the token is not valid yet: its issue time (iat) %s is in the future", formatDate(c.IssuedAt))
	case i.MaxLifetimeSeconds > 0 && c.Expiry.Time().Sub(cmp.Or(c.IssuedAt.Time(), latest)).Seconds() > float64(i.MaxLifetimeSeconds):
		return fmt.Errorf("the token's lifetime is too long: it is valid until %s, and maxLifetimeSeconds is %d", formatDate(c.Expiry), i.MaxLifetimeSeconds)
	}
	return nil
}

// checkAudience accepts each comma-separated item of the audience. It also accepts the whole text, because one value may contain commas.
func (i *Issuer) checkAudience(claims map[string]any) error {
	name := cmp.Or(i.AudienceClaim, "aud")
	have := valuesOf(claims, name)
	if slices.Contains(have, i.Audience) {
		return nil
	}
	for item := range strings.SplitSeq(i.Audience, ",") {
		if item = strings.TrimSpace(item); item != "" && slices.Contains(have, item) {
			return nil
		}
	}
	return fmt.Errorf("the token has a wrong audience: %s instead of %s in its claim '%s'", quote(strings.Join(have, ", ")), quote(i.Audience), name)
}

func (i *Issuer) checkRequired(claims map[string]any) error {
	for _, name := range slices.Sorted(maps.Keys(i.RequiredClaims)) {
		have := valuesOf(claims, name)
		if !slices.ContainsFunc(scalarTexts(i.RequiredClaims[name]), func(want string) bool { return slices.Contains(have, want) }) {
			return fmt.Errorf("the token lacks a required claim: '%s' is %s, which requiredClaims does not list", name, quote(strings.Join(have, ", ")))
		}
	}
	return nil
}

func formatDate(d *jwt.NumericDate) string { return d.Time().UTC().Format(time.RFC3339) }

func (i *Issuer) userOf(claims map[string]any) (string, error) {
	name, _ := lookUp(claims, i.UserClaim).(string)
	switch verified := claims["email_verified"]; {
	case name == "":
		return "", fmt.Errorf("the token names no user: its claim '%s' is missing, empty or not a string", i.UserClaim)
	case len(name) > maxUser || strings.ContainsFunc(name, func(r rune) bool { return unicode.IsControl(r) || r == unicode.ReplacementChar }):
		return "", fmt.Errorf("the token's claim '%s' has invalid characters or more than %d bytes", i.UserClaim, maxUser)
	case i.UserPrefix+name == sasl.AnonymousUser:
		return "", errors.New("the token's user name is reserved for clients without a login")
	case i.UserClaim == "email" && (verified == false || verified == "false"): // the user may have entered any address
		return "", errors.New("the token's email address is not verified (email_verified)")
	}
	return i.UserPrefix + name, nil
}

func (i *Issuer) groupsOf(claims map[string]any) (groups []string, err error) {
	if i.GroupsClaim == "" {
		return nil, nil
	}
	invalid := fmt.Errorf("the token's claim '%s' is neither a string nor a list of strings", i.GroupsClaim)
	switch value := lookUp(claims, i.GroupsClaim).(type) {
	case nil:
	case string:
		groups = valuesOf(claims, i.GroupsClaim)
	case []any:
		for _, item := range value {
			name, ok := item.(string)
			if !ok {
				return nil, invalid
			}
			groups = append(groups, name)
		}
	default:
		return nil, invalid
	}
	return groups, nil
}

// omitsGroups reports whether a token has a marker in place of its groups, as Entra ID sets for a user with many (OpenID Connect Core §5.6.2).
func (i *Issuer) omitsGroups(claims map[string]any) bool {
	return lookUp(claims, "_claim_names."+i.GroupsClaim) != nil || (i.GroupsClaim == "groups" && claims["hasgroups"] == true)
}

// valuesOf returns the values of a claim as text.
func valuesOf(claims map[string]any, name string) []string {
	value := lookUp(claims, name)
	if text, ok := value.(string); ok && (name == "scope" || name == "scp") { // RFC 8693 §4.2
		return strings.Fields(text)
	}
	return scalarTexts(value)
}

// scalarTexts returns a scalar, or the scalars of a list, as text.
func scalarTexts(value any) (texts []string) {
	items, isList := value.([]any)
	if !isList {
		items = []any{value}
	}
	for _, item := range items {
		switch item := item.(type) {
		case string, bool, int64:
			texts = append(texts, fmt.Sprint(item))
		case float64:
			if -1<<53 < item && item < 1<<53 { // a larger number may have been rounded to another
				texts = append(texts, strconv.FormatFloat(item, 'f', -1, 64))
			}
		}
	}
	return texts
}

// lookUp returns the claim with a name, or nil. Dots lead into nested objects, whose own names may contain dots, as in
// kubernetes.io.namespace.
func lookUp(claims map[string]any, name string) any {
	if value, ok := claims[name]; ok {
		return value
	}
	for end := strings.LastIndexByte(name, '.'); end > 0; end = strings.LastIndexByte(name[:end], '.') {
		if nested, ok := claims[name[:end]].(map[string]any); ok {
			return lookUp(nested, name[end+1:])
		}
	}
	return nil
}
