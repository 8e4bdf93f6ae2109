package issuer

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

// A provider signs several kinds of token with the same keys. This file keeps them apart (RFC 8725 §3.11, §3.12; SEC 8.9).

// A TokenType is a value of the setting tokenType. Any other than these accepts the tokens that state no kind but that of an access token.
type TokenType string

const (
	typeRFC9068 TokenType = "at+jwt"
	typeID      TokenType = "id"
	typeAny     TokenType = "any"
)

// headerTypes are the values of the header typ that an access token or ID token can have.
var headerTypes = []string{"", "jwt", "jws", "jose", string(typeRFC9068)}

// logoutEvent marks a logout token (OpenID Connect Back-Channel Logout §2.4).
const logoutEvent = "events.http://schemas.openid.net/event/backchannel-logout"

// headerType returns a token's header typ in normal form, or "" if it has none.
func headerType(signed *jose.JSONWebSignature) string {
	value := signed.Signatures[0].Header.ExtraHeaders[jose.HeaderType]
	if value == nil {
		return ""
	}
	return strings.TrimPrefix(strings.ToLower(fmt.Sprint(value)), "application/")
}

// check returns an error unless a token with a header type and claims is of the type t.
func (t TokenType) check(header string, claims map[string]any) error {
	keycloak, _ := claims["typ"].(string)
	cognito, _ := claims["token_use"].(string)
	states := func(kinds ...string) bool {
		return slices.Contains(kinds, strings.ToLower(keycloak)) || slices.Contains(kinds, strings.ToLower(cognito))
	}
	switch {
	case states("logout", "refresh", "offline") || lookUp(claims, logoutEvent) != nil:
		return errors.New("the token has a wrong type: it is a logout or refresh token")
	case t == typeAny:
	case states("dpop") || claims["cnf"] != nil:
		return errors.New("the token has a wrong type: it is bound to a key, which the router cannot check, and tokenType is not any")
	case t != typeID && states("id"):
		return errors.New("the token has a wrong type: it is an ID token, and tokenType is neither id nor any")
	case t == typeID && (states("bearer", "access") || header == string(typeRFC9068)):
		return errors.New("the token has a wrong type: it is an access token, and tokenType is id")
	case t == typeRFC9068 && header != string(typeRFC9068):
		return fmt.Errorf("the token has a wrong type: its header has typ %s, and tokenType is at+jwt", quote(header))
	}
	return nil
}
