package console

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"qdrouter/internal/bearer"
)

const tokenExpired = "The session has ended because its token has expired. Log in with a new token."

// credentials are what a client presents to log in.
type credentials struct{ User, Password, Token string }

func (who credentials) isAnonymous() bool { return who.User == "" && who.Token == "" }

// preferToken reduces credentials to their token, which may be in place of the password. It returns those without one unchanged.
func (c *Console) preferToken(who credentials) (credentials, error) {
	if who.Token == "" && c.o.Tokens && bearer.IsJWT(strings.TrimPrefix(strings.TrimSpace(who.Password), "Bearer ")) {
		who.Token = who.Password
	}
	switch {
	case who.Token == "":
		return who, nil
	case !c.o.Tokens:
		return who, errors.New("this listener does not accept tokens")
	}
	token, err := bearer.Parse([]byte(who.Token))
	return credentials{Token: token}, err
}

// credentialsOf returns the credentials in a request's Authorization header. A listener without tokens ignores the scheme Bearer,
// which may be meant for a proxy.
func (c *Console) credentialsOf(r *http.Request) (who credentials, err error) {
	who.User, who.Password, _ = r.BasicAuth()
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); c.o.Tokens && strings.EqualFold(scheme, "Bearer") {
		who.Token = token
	}
	return c.preferToken(who)
}

// adoptToken gives a session the user and the expiry of its token, if the router has verified one.
func (c *Console) adoptToken(one *session) error {
	if !c.o.Tokens {
		return nil
	}
	user, expires, ok := c.o.Identity(one.manage.conn.ContainerID())
	if !ok {
		return errors.New("the router has closed the connection")
	}
	if !expires.IsZero() {
		one.user, one.expires = user, expires
	}
	return nil
}

func hasPassed(expires time.Time) bool { return !expires.IsZero() && !time.Now().Before(expires) }

// expirySuffix ends the cookie of a session with a token, so that the console can say why a session has ended without keeping it.
func expirySuffix(expires time.Time) string {
	if expires.IsZero() {
		return ""
	}
	return "." + strconv.FormatInt(expires.Unix(), 10)
}

// endReason returns the message for a request without a session if its cookie is that of an expired token, and otherwise "".
func endReason(r *http.Request) string {
	if cookie, err := r.Cookie(cookieName(r)); err == nil {
		_, suffix, _ := strings.Cut(cookie.Value, ".")
		if seconds, err := strconv.ParseInt(suffix, 10, 64); err == nil && hasPassed(time.Unix(seconds, 0)) {
			return tokenExpired
		}
	}
	return ""
}
