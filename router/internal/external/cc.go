package external

import (
	"net/url"
	"strings"

	"qdrouter/amqp"
)

// keyCC is the message annotation with further routing keys, to which RabbitMQ sends copies
// (SEC 12.5).
const keyCC = "x-cc"

// MaxCC is how many routing keys of one message the router checks.
const MaxCC = 64

// CC holds the routing keys that [ReadCC] has found in a message's x-cc annotations.
type CC struct {
	Keys       []string
	Unreadable bool // the keys could not all be read, so a broker might find others
	HasBody    bool // the body has started, so more bytes cannot change the result
}

// ReadCC finds the routing keys of a message, or of its first part. It reads every section before
// the body, because RabbitMQ also obeys annotations that are out of order or repeated.
func ReadCC(message []byte) (cc CC) {
	if len(message) > 0 && message[0] != 0 { // the payload has no sections
		return CC{HasBody: true}
	}
	for len(message) > 0 {
		code, _ := amqp.PerformativeCode(message)
		if code >= amqp.CodeData && code <= amqp.CodeValue {
			cc.HasBody = true
			break
		}
		n, err := amqp.SkipValue(message)
		if err != nil {
			return CC{Unreadable: true}
		}
		if code == amqp.CodeMessageAnnotations && !cc.addKeys(amqp.Range{End: n}.Value(message)) {
			cc.Unreadable = true
		}
		message = message[n:]
	}
	return cc
}

// addKeys adds the routing keys in a map of annotations, and reports whether it could read them
// all.
func (cc *CC) addKeys(annotations amqp.Raw) bool {
	entries, err := amqp.IterMap(annotations)
	for key, value, ok := entries.Next(); ok; key, value, ok = entries.Next() {
		if name, _ := key.Text(); string(name) != keyCC {
			continue
		}
		items, err := amqp.IterList(value)
		if err != nil || len(cc.Keys)+items.Len() > MaxCC {
			return false
		}
		for item, ok := items.Next(); ok; item, ok = items.Next() {
			text, isText := item.Text()
			if !isText {
				return false
			}
			cc.Keys = append(cc.Keys, string(text))
		}
	}
	return err == nil
}

// AddressOfCC returns RabbitMQ's address for the copy that a routing key adds to a message for a
// target. The key applies to the target's exchange. For a queue that is the default exchange, whose
// keys are the names of queues.
func AddressOfCC(target, key string) string {
	key = url.PathEscape(key)
	for _, prefix := range []string{"/exchanges/", "/exchange/"} {
		if rest, ok := strings.CutPrefix(target, prefix); ok {
			exchange, _, _ := strings.Cut(rest, "/")
			return prefix + exchange + "/" + key
		}
	}
	for _, prefix := range []string{"/topic/", "/amq/queue/", "/queue/"} { // the older address format
		if strings.HasPrefix(target, prefix) {
			return prefix + key
		}
	}
	return "/queues/" + key
}

// NormalAddress returns the same address for all of RabbitMQ's ways to write one queue. Other
// addresses stay as they are.
func NormalAddress(address string) string {
	if name, err := url.PathUnescape(queueName(address)); err == nil && name != "" {
		return "/queues/" + url.PathEscape(name)
	}
	return address
}

// RoutedName returns the name that a link route would translate to the broker's address other,
// given that it translates name to target. It reports false if other lacks the route's prefix.
func RoutedName(name, target, other string) (string, bool) {
	for name != "" && target != "" && name[len(name)-1] == target[len(target)-1] {
		name, target = name[:len(name)-1], target[:len(target)-1]
	}
	rest, ok := strings.CutPrefix(other, target)
	return name + rest, ok
}
