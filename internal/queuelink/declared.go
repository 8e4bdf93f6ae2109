package queuelink

import (
	"fmt"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/selector"
)

// DeclaredMark separates the topic from the name in the address of a subscription that an operator
// has declared (QUEUE 7.13).
const DeclaredMark = "::"

// SplitDeclared returns the parts of an address of the form TOPIC::NAME.
func SplitDeclared(address string) (topic, name string, ok bool) {
	i := strings.LastIndex(address, DeclaredMark)
	if i <= 0 || i+len(DeclaredMark) == len(address) {
		return "", "", false
	}
	return address[:i], address[i+len(DeclaredMark):], true
}

// WantsDeclared reports whether a receiver means a declared subscription, although a template would
// create a topic of that name. The source may be nil.
func WantsDeclared(address string, s *amqp.Source) bool {
	_, _, ok := SplitDeclared(address)
	return ok && s != nil && s.Capabilities.HasSymbol(CapQueue)
}

// NotDeclared returns the refusal of a receiver at an address TOPIC::NAME for which no broker has a
// declared subscription.
func NotDeclared(address string) *amqp.Error {
	topic, name, _ := SplitDeclared(address)
	return &amqp.Error{Condition: amqp.ErrCondNotFound, Description: fmt.Sprintf(
		"the topic %q has no declared subscription %q: check the name, or add a subscription section", topic, name)}
}

// CheckSelector returns why a text is not a valid selector, or nil.
func CheckSelector(text string) error {
	_, err := selector.Parse(text)
	return err
}

// LacksDeclared reports whether name has the form TOPIC::NAME and the user's sources do not allow
// it as a declared subscription. An ordinary wildcard that matches the name is not enough
// (QUEUE 7.13).
func LacksDeclared(sources *address.List, name, user string) bool {
	_, _, ok := SplitDeclared(name)
	return ok && !sources.HasSubscription(name, user)
}
