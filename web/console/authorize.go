package console

import (
	"context"
	"errors"
	"net/http"

	"qdrouter/internal/access"
	"qdrouter/management/client"
)

// This file authorizes requests outside the console that reveal management data. The client logs in
// with HTTP Basic or Bearer authentication, its TLS certificate, or anonymously, as far as the
// listener allows.

// Authorize returns the rights of a request's client. If the client is refused, Authorize has written the response.
func (c *Console) Authorize(w http.ResponseWriter, r *http.Request) (may access.Permissions, ok bool) {
	may, status, err := c.rightsOf(r)
	if status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Basic realm="qdrouter"`)
		if c.o.Tokens {
			w.Header().Add("WWW-Authenticate", `Bearer realm="qdrouter"`)
		}
	}
	if err != nil {
		http.Error(w, err.Error(), status)
	}
	return may, err == nil
}

// Permits reports whether a request's client may see the whole router.
func (c *Console) Permits(r *http.Request) bool {
	may, _, err := c.rightsOf(r)
	return err == nil && !may.Confined()
}

// rightsOf returns the rights of a request's client, or the HTTP status and reason of its refusal.
func (c *Console) rightsOf(r *http.Request) (may access.Permissions, status int, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), loginTimeout)
	defer cancel()
	var conn *client.Conn
	who, err := c.credentialsOf(r)
	if err == nil {
		conn, err = c.dial(ctx, r, who, "EXTERNAL", "ANONYMOUS")
	}
	if err != nil {
		return may, http.StatusUnauthorized, errors.New("log in as a user of this listener: " + loginFailure(err, who))
	}
	defer conn.Close()
	if may, err = c.permissions(ctx, &exclusiveConn{conn: conn, agents: map[string]*client.Agent{}}); err != nil {
		return may, http.StatusForbidden, err
	}
	return may, http.StatusOK, nil
}
