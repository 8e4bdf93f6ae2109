package management

import (
	"cmp"
	"fmt"
	"net"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/internal/queuelink"
	"qdrouter/router"
)

// requesterOf returns the identity and permissions of a connection's client, for a request that does not carry them. A connection
// that has closed has no permissions. Connection 0 is the router itself, which has all.
func (a *Agent) requesterOf(connection uint64) *access.Requester {
	if connection == 0 {
		return &access.Requester{Permissions: access.All}
	}
	who := &access.Requester{}
	var space address.Space
	if found := a.core.Connections(connection); len(found) > 0 {
		c := &found[0]
		who.Host, who.Container, who.Forwarded, space = c.Host, c.Container, c.Role.OfRouters(), address.Space(c.Tenant)
		if !who.Forwarded {
			who.User = c.User
		}
	}
	who.Permissions = a.core.PermissionsOf(connection)
	host, _, _ := net.SplitHostPort(who.Host)
	who.QuotaUser = queuelink.User(who.User, string(space), host)
	return who
}

var (
	errNoManagement    = &statusError{statusForbidden, "Management is not permitted: managementScope of your group is none"}
	errReadOnly        = &statusError{statusForbidden, "Your access is read-only, without browsing or backups: allowManagementChanges of your group is no"}
	errUngrantedGroup  = &statusError{statusForbidden, "Management is not permitted: your group has no managementScope"}
	errUngrantedChange = &statusError{statusForbidden, access.UngrantedChange}
)

// authorize returns why the requester may not use an operation on the type k at all, or nil (MG 9). k is nil
// unless it is a core type.
func authorize(who *access.Requester, k *entityKind, op string) *statusError {
	switch {
	case k != nil && k.Name == "router.connection.linkRoute" && who.RouteLinks: // they are the connection's own
		return nil
	case who.Scope == access.None && who.Ungranted:
		return errUngrantedGroup
	case who.Scope == access.None:
		return errNoManagement
	case who.Change || config.Looks(op):
		return nil
	case who.Ungranted:
		return errUngrantedChange
	}
	return errReadOnly
}

// refuse logs an unauthorized request with its sender, and returns the error reply.
func (a *Agent) refuse(op string, req *Request, e *statusError) Response {
	a.infof("Refused %s for %s: %s", describeRequest(op, req), describeRequester(req), e.Description)
	return e.response()
}

// audit logs a request that changed something or read messages, and records a change as an event. extent follows the
// description of a request that was not completed.
func (a *Agent) audit(op string, req *Request, extent string) {
	if config.Looks(op) || op == "CALLME" || op == opBackupRead || op == opBackupCancel { // a backup is logged at its start
		return
	}
	what := describeRequest(op, req) + extent
	a.auditf("Performed %s for %s", what, describeRequester(req))
	if !changesState(op) {
		return
	}
	who := req.requester
	e := router.Failure{
		What: router.RequestedChange, Reason: what, ConnectionID: req.From.Connection, Host: who.Host, Container: who.Container, User: who.User,
	}
	if who.Forwarded {
		e.Container = "a client of router " + req.clientRouter()
	}
	a.core.NoteEvent(e)
}

// describeRequest returns the operation, its object and its attributes, without secrets.
func describeRequest(op string, req *Request) string {
	var text []string
	for _, word := range []string{strings.ToLower(op), shortTypeName(cmp.Or(req.text("type"), req.text("entityType"))), req.text("name"), req.text("identity")} {
		if word != "" {
			text = append(text, string(appendLogged(nil, "", word)))
		}
	}
	if to := req.text("to"); to != "" { // the destination of MOVE
		text = append(text, "to", string(appendLogged(nil, "", to)))
	}
	for _, name := range selectionArguments {
		if value := req.text(name); value != "" {
			text = append(text, name, string(appendLogged(nil, "", value)))
		}
	}
	if body, _ := req.Body.(amqp.Map); len(body) > 0 {
		text = append(text, string(appendLogged(nil, "", body)))
	}
	return strings.Join(text, " ")
}

// describeRequester names the sender of a request for the log.
func describeRequester(req *Request) string {
	who := req.requester
	switch {
	case req.From.Connection == 0:
		return "the router itself"
	case who.Forwarded && who.User == "":
		return fmt.Sprintf("an unknown user of router %s [C%d]", req.clientRouter(), req.From.Connection)
	case who.Forwarded:
		return fmt.Sprintf("user '%s' of router %s [C%d]", who.User, req.clientRouter(), req.From.Connection)
	}
	return fmt.Sprintf("user '%s' at %s [C%d]", cmp.Or(who.User, "anonymous"), who.Host, req.From.Connection)
}

// clientRouter returns the router at which the sender of a request from another router is connected.
func (r *Request) clientRouter() string {
	if r.envelope != nil {
		return r.envelope.origin
	}
	return routerOfReplyTo(r.ReplyTo, r.requester.Container)
}

// routerOfReplyTo returns the router id in a reply address, amqp:/_topo/AREA/ID/… or amqp:/_edge/ID/…. For any other address it
// returns otherwise.
func routerOfReplyTo(replyTo, otherwise string) string {
	parts := strings.Split(strings.TrimPrefix(replyTo, "amqp:/"), "/")
	switch {
	case len(parts) > 3 && parts[0] == "_topo":
		return parts[2]
	case len(parts) > 2 && parts[0] == "_edge":
		return parts[1]
	}
	return otherwise
}

// changesState reports whether an operation modifies the router, and so is recorded as an event.
func changesState(op string) bool { return !config.Looks(op) && op != "BROWSE" && op != "CALLME" }
