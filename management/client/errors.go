package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
)

// A Failure is an error with the class that the tools print before its text.
type Failure struct {
	Kind string // class, for instance "ConnectionException"
	Err  error
}

func (f *Failure) Error() string { return f.Err.Error() }

// Unwrap returns the error without its class.
func (f *Failure) Unwrap() error { return f.Err }

// Failf returns a Failure of that class. The format is that of fmt.Errorf.
func Failf(kind, format string, args ...any) error {
	return &Failure{kind, fmt.Errorf(format, args...)}
}

// Classes of this package's errors (MG 11.5). They are the exception names of 1.19's tools, which scripts match.
const (
	classConnectionFailed = "ConnectionException" // no connection, or lost; TLS and SASL failures too
	classConnectionClosed = "ConnectionClosed"    // the router closed the connection
	classLinkDetached     = "LinkDetached"        // the router refused or closed a link
	classSendFailed       = "SendException"       // the request was not accepted
	classTimeout          = "Timeout"
	classBadCertificate   = "SSLException" // a certificate or key file is invalid
	classBadValue         = "ValueError"
)

// A StatusError is the refusal of a request by the agent.
type StatusError struct {
	Status      int    // statusCode
	Description string // statusDescription
}

func (e *StatusError) Error() string { return e.Description }

// class returns the exception name for the status (MG 8.1).
func (e *StatusError) class() string {
	switch e.Status {
	case StatusBadRequest:
		return "BadRequestStatus"
	case statusUnauthorized:
		return "UnauthorizedStatus"
	case StatusForbidden:
		return "ForbiddenStatus"
	case StatusNotFound:
		return "NotFoundStatus"
	case StatusInternalServerError:
		return "InternalServerErrorStatus"
	case StatusNotImplemented:
		return "NotImplementedStatus"
	case statusServiceUnavailable:
		return "ServiceUnavailableStatus"
	}
	return "ManagementError"
}

// Status codes of replies (MG 8.1).
const (
	StatusOK                  = 200
	StatusCreated             = 201
	StatusNoContent           = 204
	StatusBadRequest          = 400
	statusUnauthorized        = 401
	StatusForbidden           = 403
	StatusNotFound            = 404
	StatusInternalServerError = 500
	StatusNotImplemented      = 501
	statusServiceUnavailable  = 503
)

// IsRefusal reports whether a request that has failed with err is known to have had no effect. That
// is not so after a failure of the agent, or of a router to which the agent has forwarded the request.
func IsRefusal(err error) bool {
	if e, ok := errors.AsType[*StatusError](err); ok {
		return e.Status < StatusInternalServerError || e.Status == StatusNotImplemented
	}
	return Class(err) == classSendFailed
}

// Class returns the exception name that the tools print before the text of err (MG 11.5).
func Class(err error) string {
	var failure *Failure
	var status *StatusError
	switch {
	case errors.As(err, &status):
		return status.class()
	case errors.As(err, &failure):
		return failure.Kind
	case errors.Is(err, context.DeadlineExceeded):
		return classTimeout
	case errors.Is(err, fs.ErrNotExist):
		return "FileNotFoundError"
	case errors.Is(err, fs.ErrPermission):
		return "PermissionError"
	}
	return "Error"
}
