package transport

import (
	"net"

	"qdrouter/amqp"
	"qdrouter/router"
)

// A webPage is a connection that a web page may have opened.
type webPage interface {
	// ForeignOrigin returns the origin of a page that needs a password or token, and otherwise "".
	ForeignOrigin() string
}

// checkWebPage refuses the page of a foreign origin that has logged in with neither a password nor a
// token. A client certificate does not count, because a browser presents it for any page (WEB 3.2).
func checkWebPage(nc net.Conn, o *router.ConnOptions) error {
	page, ok := nc.(webPage)
	if !ok || page.ForeignOrigin() == "" || (o.HasLoggedIn() && o.SASL != "EXTERNAL") {
		return nil
	}
	refusal := &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: "a web page of the origin " + page.ForeignOrigin() +
		" needs a password or token, unless the listener's allowedOrigins lists that origin"}
	sendRefusal(nc, refusal)
	return refusal
}
