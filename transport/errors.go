package transport

import (
	"errors"
	"io"
	"syscall"

	"qdrouter/amqp"
	"qdrouter/router"
)

var errHandshakeTimeout = errors.New("timeout waiting for initial handshake")

// Stopped reports whether err means that the peer, a router or broker, closed the connection because it is shutting down.
func Stopped(err error) bool {
	var e *amqp.Error
	return errors.As(err, &e) && e.Condition == amqp.ErrCondConnectionForced && e.Description == router.ShuttingDown
}

// FailureReason formats the error that ended a connection for management, as "condition: description".
func FailureReason(err error) string {
	if errors.As(err, new(*router.Disallowed)) {
		return err.Error() // has details that the peer was not sent
	}
	if e, ok := errors.AsType[*amqp.Error](err); ok {
		return string(e.Condition) + ": " + e.Description
	}
	return err.Error()
}

// FailureText formats the error that ended a connection for the log, as "condition description".
func FailureText(err error) string {
	if e, ok := errors.AsType[*amqp.Error](err); ok {
		return string(e.Condition) + " " + e.Description
	}
	return err.Error()
}

// errAborted is sent to a peer that closes its socket without a close frame (CFG R32).
var errAborted = &amqp.Error{Condition: amqp.ErrCondFramingError, Description: "connection aborted"}

// A disconnectError means that the socket ended before the AMQP connection was closed.
type disconnectError struct{ cause error }

func (e disconnectError) Error() string {
	if errors.Is(e.cause, io.EOF) || errors.Is(e.cause, io.ErrUnexpectedEOF) {
		return "the peer disconnected without a close frame"
	}
	why := e.cause.Error()
	if no, ok := errors.AsType[syscall.Errno](e.cause); ok {
		why = no.Error()
	}
	return "the peer disconnected: " + why
}

func isDisconnect(err error) bool {
	_, lost := err.(disconnectError)
	return lost
}

// PolicyError returns a policy-error with the description text, for a refusal that is logged but not sent to the peer (CFG R4 to
// R6).
func PolicyError(text string) error {
	return &amqp.Error{Condition: "amqp:connection:policy-error", Description: text}
}
