// Package bearer carries bearer tokens over AMQP: in the SASL mechanisms of a login, and to the node $cbs for a renewal (SEC 8).
// Package issuer verifies them.
package bearer

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"

	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
)

// MaxToken is the size of the largest token, in bytes.
const MaxToken = 16 << 10

// MaxEnvelope is the size of the largest SASL frame or message that carries a token, in bytes.
const MaxEnvelope = MaxToken + 4<<10

// ErrTooLarge is the error for a token above MaxToken.
var ErrTooLarge = fmt.Errorf("the token is too large: the limit is %d bytes", MaxToken)

// ErrUnverifiable explains a temporary refusal to a client.
var ErrUnverifiable = errors.New("the router lacks the key for this token and cannot load it now: try again later, or see the router's log")

// An Identity is what a valid token says about its holder.
type Identity struct {
	User    string   // with the issuer's prefix
	Issuer  string   // the name of the tokenIssuer section
	Groups  []string // the values of groupsClaim
	Expires time.Time
}

// A Verifier checks a token, and may wait for the issuer's keys. The error never contains the token. With an error, the identity has
// at most a user, and only if the signature is valid.
type Verifier func(ctx context.Context, token string) (Identity, error)

// A Login is the result of a peer's login with a token.
type Login struct {
	Identity
	Verify Verifier // for renewals
}

// IsJWT reports whether text has the form of a JSON Web Token, valid or not.
func IsJWT(text string) bool {
	first, rest, _ := strings.Cut(strings.TrimSpace(text), ".")
	header, err := base64.RawURLEncoding.DecodeString(first)
	return err == nil && strings.Contains(rest, ".") && strings.Contains(string(header), `"alg"`)
}

// ReadFile returns the token in a regular file.
func ReadFile(path string) (string, error) {
	data, err := safefile.Read(path, safefile.Small)
	if err != nil {
		return "", fmt.Errorf("cannot read the token file: %w", err)
	}
	token, err := Parse(data)
	if err != nil {
		return "", fmt.Errorf("token file %s: %w", path, err)
	}
	return token, nil
}

// Parse returns the token in the contents of a file or form field, without white space or the word Bearer around it.
func Parse(data []byte) (string, error) {
	text, err := textfile.Decode(data)
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(text), "Bearer "))
	switch {
	case token == "":
		return "", errors.New("the token is empty")
	case len(token) > MaxToken:
		return "", ErrTooLarge
	case strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' || r == '"' }):
		return "", errors.New("expected only the token, on one line and without quotes or JSON")
	}
	return token, nil
}
