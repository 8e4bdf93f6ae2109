package management

import (
	"errors"
	"fmt"
	"strings"

	"qdrouter/amqp"
	"qdrouter/config"
)

// Status codes of a reply (MG 8.1).
const (
	statusOK            = 200 // READ, UPDATE, QUERY, GET-*, custom operations
	statusCreated       = 201 // CREATE
	statusNoContent     = 204 // DELETE
	statusBadRequest    = 400 // malformed, invalid, duplicate, conflicting
	statusForbidden     = 403 // refused whatever the values (MG 9)
	statusNotFound      = 404 // no such entity, or an unknown attribute in QUERY
	statusInternalError = 500 // a failure while applying
	statusNotSupported  = 501 // the type does not have the operation

	statusUnavailable = 503 // the broker that must answer cannot be reached now
)

// A statusError is a refused request: the status code and description of its reply.
type statusError struct {
	Status      int
	Description string
}

func (e *statusError) Error() string { return fmt.Sprintf("%d: %s", e.Status, e.Description) }

func badRequest(format string, args ...any) *statusError {
	return &statusError{statusBadRequest, fmt.Sprintf(format, args...)}
}

func notFound(format string, args ...any) *statusError {
	return &statusError{statusNotFound, fmt.Sprintf(format, args...)}
}

func internalError(format string, args ...any) *statusError {
	return &statusError{statusInternalError, fmt.Sprintf(format, args...)}
}

func notSupported(format string, args ...any) *statusError {
	return &statusError{statusNotSupported, fmt.Sprintf(format, args...)}
}

func unavailable(format string, args ...any) *statusError {
	return &statusError{statusUnavailable, fmt.Sprintf(format, args...)}
}

func (e *statusError) response() Response {
	return Response{Status: e.Status, Description: e.Description, Body: amqp.Map{}}
}

// errForbidden refuses an operation that is forbidden, either to all clients or to this requester (MG 9).
var errForbidden = &statusError{statusForbidden, "Forbidden"}

// asError converts any error to a reply. A *statusError keeps its status; any other error becomes an internal error with its own text
// (MG 4.0).
func asError(err error) *statusError {
	if e, ok := errors.AsType[*statusError](err); ok {
		return e
	}
	return &statusError{statusInternalError, err.Error()}
}

// oneLine formats an error, which may join several, on one line. It makes sure that each attribute error names its attribute.
func oneLine(err error) string {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		var texts []string
		for _, err := range joined.Unwrap() {
			texts = append(texts, oneLine(err))
		}
		return strings.Join(texts, "; ")
	}
	text := err.Error()
	var attr *config.AttrError
	if errors.As(err, &attr) && attr.Attr != "" &&
		!strings.Contains(text, "'"+attr.Attr+"'") && !strings.Contains(text, attr.Attr+"=") {
		text += " for attribute '" + attr.Attr + "'"
	}
	return text
}
