package issuer

import (
	"errors"
	"fmt"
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
	return json.Unmarshal(payload, &c) == nil && c.Issuer != i.Issuer
}

// identify checks the claims of a token whose signature is valid.
func (i *Issuer) identify(payload []byte) (bearer.Identity, error) {
	var registered jwt.Claims
	var all map[string]any
	if json.Unmarshal(payload, &registered) != nil || json.Unmarshal(payload, &all) != nil {
		return bearer.Identity{}, errors.New("the token's claims are invalid: iss, sub, aud and jti must be strings, exp, nbf and iat numbers, and no claim may be repeated")
	}
	user, userErr := i.userOf(all)
	groups, groupsErr := i.groupsOf(all)
	for _, err := range []error{i.checkRegistered(&registered), userErr, groupsErr} {
		if err != nil {
			return bearer.Identity{User: user}, err
		}
	}
	return bearer.Identity{User: user, Issuer: i.Name, Groups: groups, Expires: registered.Expiry.Time()}, nil
}

func (i *Issuer) checkRegistered(c *jwt.Claims) error {
	now := time.Now()
	switch latest := now.Add(clockSkew); {
	case c.Issuer != i.Issuer:
		return fmt.Errorf("the token has a wrong issuer: %s instead of %s", quote(c.Issuer), quote(i.Issuer))
	case !c.Audience.Contains(i.Audience):
		return fmt.Errorf("the token has a wrong audience: %s instead of %s", quote(strings.Join(c.Audience, ", ")), quote(i.Audience))
	case c.Expiry == nil:
		return errors.New("the token has no expiry time (exp)")
	case !now.Before(c.Expiry.Time()):
		return fmt.Errorf("%w: it was valid until %s", bearer.ErrExpired, formatDate(c.Expiry))
	case c.NotBefore.Time().After(latest):
		return fmt.Errorf("the token is not valid yet: its start time (nbf) %s is in the future", formatDate(c.NotBefore))
	case c.IssuedAt.Time().After(latest):
		return fmt.Errorf("the token is not valid yet: its issue time (iat) %s is in the future", formatDate(c.IssuedAt))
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
		if groups = []string{value}; i.GroupsClaim == "scope" || i.GroupsClaim == "scp" { // RFC 8693 §4.2
			groups = strings.Fields(value)
		}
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
