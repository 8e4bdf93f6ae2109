package management

import (
	"errors"
	"fmt"
	"strings"

	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/access"
)

// The standard management operations. Requests may spell them in any case.
const (
	opCreate = "CREATE"
	opRead   = "READ"
	opUpdate = "UPDATE"
	opDelete = "DELETE"
	opQuery  = "QUERY"
)

var successTexts = map[int]string{statusOK: "OK", statusCreated: "Created", statusNoContent: "No Content"}

func successResponse(status int, body any) Response {
	return Response{Status: status, Description: successTexts[status], Body: body}
}

// Handle authorizes and executes one request, and returns its reply, whether or not the request has a reply-to. A successful
// or partly successful request is passed to the audit log. Requests are handled one at a time, in call order.
func (a *Agent) Handle(req Request) Response {
	if !req.isReadOnly() {
		a.changing <- struct{}{}
		defer func() { <-a.changing }()
	}
	return a.handle(req)
}

// handle is Handle for a caller that holds a.changing, unless the request is read-only.
func (a *Agent) handle(req Request) Response {
	a.mu.Lock()
	defer a.mu.Unlock()

	op := strings.ToUpper(req.text("operation")) // MG 4.0: case is ignored, hyphens are not
	k := a.requestedCoreKind(&req, op)
	a.logRequest(&req)
	if req.requester == nil {
		req.requester = a.requesterOf(req.From.Connection)
	}
	var resp Response
	hadBroker := a.entities.count["broker"] > 0
	switch e := authorize(req.requester, k, op); {
	case e != nil:
		resp = a.refuse(op, &req, e)
	case req.requester.Confined(), req.requester.Scope == access.None && req.requester.Space != "":
		resp = a.handleTenant(k, op, &req)
	case k != nil:
		resp = a.handleCore(k, op, &req)
	default:
		resp = a.handleStored(op, &req)
	}
	if resp.Status < 300 {
		a.audit(op, &req, "")
	}
	if !req.isReadOnly() {
		if resp.Status >= 300 && !hadBroker {
			a.removeDefaultBroker()
		}
		resp = a.confirmKept(op, resp)
		a.updateLists()
	}
	a.logResponse(&req, &resp)
	return resp
}

// requestedCoreKind returns the core type that a request addresses, or nil if it addresses none. Only the type decides, not the
// name or identity (MG 3).
func (a *Agent) requestedCoreKind(req *Request, op string) *entityKind {
	name := req.text("entityType")
	if name == "" {
		name = req.text("type")
	}
	k := a.kindOf(name)
	if k == nil || !k.isCore() {
		return nil
	}
	switch op {
	case opCreate, opRead, opUpdate, opDelete, opQuery:
	default:
		if k.coreOps[op] == nil {
			return nil
		}
	}
	// Short and long type names differ only here: READ of the short type router returns its configuration, and READ of the long one
	// is forbidden (MG 4.1).
	if k.EntityType.Name == "router" && op == opRead && name == k.EntityType.Name {
		return nil
	}
	return k
}

// handleCore answers a request for a core type, as 1.19's core agent does (MG 3). It logs a failed operation, unless the status is
// 404.
func (a *Agent) handleCore(k *entityKind, op string, req *Request) Response {
	run, ok := k.coreOps[op]
	if !ok {
		// 1.19 never answered these requests (MG 3).
		return coreFailure(op, notSupported("%s is not implemented for %s", op, k.LongName))
	}
	if k.Name == "queue" && !config.Looks(op) {
		a.mu.unwatch()
	}
	body, err := run(a, k, req)
	if err != nil {
		e := asError(err)
		if e.Status != statusNotFound { // MG 10: plain 404s are not logged
			a.errorf("Error performing %s of %s: %s", op, k.LongName, e.Description)
		}
		return a.notePartialChange(op, req, err, coreFailure(op, e))
	}
	switch op {
	case opCreate:
		if k.hasObjects() && req.text("type") != k.LongName {
			a.markListedAsConfig(k, body.(amqp.Map))
		}
		return successResponse(statusCreated, body)
	case opDelete:
		return successResponse(statusNoContent, amqp.Map{})
	}
	return successResponse(statusOK, body)
}

// coreFailure returns an error reply in the format of 1.19's core agent, whose body depends on the operation (MG 2.2).
func coreFailure(op string, e *statusError) Response {
	resp := Response{Status: e.Status, Description: e.Description}
	switch op {
	case opCreate: // null
	case opQuery:
		resp.Body = amqp.Map{
			{Key: "attributeNames", Value: amqp.List{}},
			{Key: "results", Value: amqp.List{}},
		}
	default:
		resp.Body = amqp.Map{}
	}
	return resp
}

// handleStored answers the requests that are not for a core type: the agent's own operations and those on stored entities (MG 4.0).
func (a *Agent) handleStored(op string, req *Request) Response {
	status, body, err := a.runStoredOp(op, req)
	if err != nil {
		e := asError(err)
		a.errorf("Error performing %s: %s", req.text("operation"), e.Description)
		return a.notePartialChange(op, req, err, Response{Status: e.Status, Description: e.Description, Body: amqp.Map{}})
	}
	return successResponse(status, body)
}

// runStoredOp executes a request for handleStored, and returns the status and body of the reply, which are meaningless after an
// error. It also serves requests that name a core object without giving its type.
func (a *Agent) runStoredOp(op string, req *Request) (status int, body any, err error) {
	switch {
	case len(req.Properties) == 0:
		return 0, nil, badRequest("the request has no application-properties")
	case op == "":
		return 0, nil, badRequest("No 'operation' property")
	case op == opCreate:
		body, err := a.create(req)
		return statusCreated, body, err
	}
	target, err := a.findTarget(req)
	if err != nil {
		return 0, nil, err
	}
	k := target.kind
	if k.isCore() && k.coreRows == nil {
		// The request named a core object without giving its type.
		narrowed := *req
		narrowed.Properties = amqp.Map{{Key: "identity", Value: target.text("identity")}}
		run, ok := k.coreOps[op]
		if !ok {
			return 0, nil, notAllowed(k.EntityType, op)
		}
		body, err := run(a, k, &narrowed)
		if op == opDelete {
			return statusNoContent, amqp.Map{}, err
		}
		return statusOK, body, err
	}
	if !k.Allows(op) {
		return 0, nil, notAllowed(k.EntityType, op)
	}
	switch op {
	case opRead:
		return statusOK, target.attributes(), nil
	case opUpdate:
		body, err := a.update(target, req)
		return statusOK, body, err
	case opDelete:
		return statusNoContent, amqp.Map{}, a.delete(target, req)
	}
	run := k.customOps[op]
	if run == nil {
		return 0, nil, notSupported("%s is not available in this router", op)
	}
	body, err = run(a, req)
	return statusOK, body, err
}

// notAllowed returns the error for an operation that type t does not have. The text lists the type's operations.
func notAllowed(t *config.EntityType, op string) *statusError {
	return notSupported("Operation '%s' not implemented for '%s' [%s]", op, t.LongName, strings.Join(t.Operations, ", "))
}

// A target is the entity a request is for: a row of a table.
type target struct {
	kind *entityKind
	rows table
	row  int
}

func (t target) value(attribute string) any   { return t.rows.Value(t.row, attribute) }
func (t target) text(attribute string) string { return scalarText(t.value(attribute)) }

// attributes returns the non-null attributes of a stored entity, in schema order (MG 4.1).
func (t target) attributes() amqp.Map {
	m := amqp.Map{}
	for _, name := range rowNames(t.kind.EntityType) {
		if v := t.value(name); v != nil {
			m = append(m, amqp.MapEntry{Key: name, Value: v})
		}
	}
	return m
}

// findTarget finds the entity that a request addresses, among the types that are listed by default (MG 4.0). A request without name
// and identity addresses the management entity. It fails unless exactly one entity matches.
func (a *Agent) findTarget(req *Request) (target, error) {
	var asked *config.EntityType
	if name := req.text("type"); name != "" {
		t, err := typeByName(name)
		if err != nil {
			return target{}, err
		}
		asked = t
	}
	name, identity := req.text("name"), req.text("identity")
	if !req.has("name") && !req.has("identity") {
		self := a.kindOf("management")
		if asked == nil || self.Is(asked.Name) {
			return target{self, self.rows(a, req.viewer()), 0}, nil
		}
		return target{}, badRequest("%s: No name or identity provided", asked.LongName)
	}

	key, value := "name", name
	if !req.has("name") {
		key, value = "identity", identity
	}
	var hits, others []target
	for _, k := range a.kinds {
		if !k.listedByDefault() {
			continue
		}
		rows := a.candidateRows(k, req.viewer(), key, value)
		for i := range rows.Len() {
			if rows.Value(i, key) != value {
				continue
			}
			if asked == nil || k.Is(asked.Name) {
				hits = append(hits, target{k, rows, i})
			} else {
				others = append(others, target{k, rows, i})
			}
		}
	}
	switch {
	case len(hits) > 1:
		return target{}, internalError("Duplicate (%d) entities with %s=%s", len(hits), key, value)
	case len(hits) == 0 && len(others) > 0:
		return target{}, badRequest("Entity type '%s' does not extend requested type '%s'",
			others[0].kind.LongName, asked.LongName)
	case len(hits) == 0:
		return target{}, notFound("No entity with %s", describeSelectors(req))
	}
	hit := hits[0]
	if req.has("name") && req.has("identity") && hit.value("identity") != identity {
		return target{}, badRequest("Conflicting %s", describeSelectors(req))
	}
	return hit, nil
}

// describeSelectors formats the request's name and identity as "name=<name> identity=<id>".
func describeSelectors(req *Request) string {
	var parts []string
	for _, key := range []string{"name", "identity"} {
		if req.has(key) {
			parts = append(parts, key+"="+req.text(key))
		}
	}
	return strings.Join(parts, " ")
}

// quoteAll formats names as 'a', 'b', 'c'.
func quoteAll(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = fmt.Sprintf("'%s'", name)
	}
	return strings.Join(quoted, ", ")
}

// A partialChange is the failure of an operation that had already changed some objects. It is audited like a success, with its count.
type partialChange struct {
	reply *statusError
	verb  string // what was done, and the key of the count in the reply, such as "moved"
	count int
}

func (p *partialChange) Error() string { return p.reply.Error() }
func (p *partialChange) Unwrap() error { return p.reply }

// stoppedAfter returns the error of an operation that failed with e after it had changed count objects. With a count of 0 that is e.
func stoppedAfter(verb string, count int, e *statusError) error {
	if count <= 0 {
		return e
	}
	return &partialChange{&statusError{e.Status, fmt.Sprintf("Stopped with %d %s: %s", count, verb, e.Description)}, verb, count}
}

// notePartialChange returns resp, the reply to a request that failed with err. If that was a partial change, it audits the request and
// adds the count to the reply.
func (a *Agent) notePartialChange(op string, req *Request, err error, resp Response) Response {
	if p, ok := errors.AsType[*partialChange](err); ok {
		a.audit(op, req, fmt.Sprintf(" in part (%d %s)", p.count, p.verb))
		resp.Body = amqp.Map{{Key: p.verb, Value: int64(p.count)}}
	}
	return resp
}
