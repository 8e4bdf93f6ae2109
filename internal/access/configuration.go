package access

import (
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
)

// Configuration is the local address at which routers exchange the network's shared file (CFG 2.8).
const Configuration = "$configuration"

// InteriorConfiguration returns an interior router's address for the shared file.
func InteriorConfiguration(router string) string { return "_topo/0/" + router + "/" + Configuration }

// EdgeConfiguration returns an edge router's address for the shared file.
func EdgeConfiguration(router string) string { return "_edge/" + router + "/" + Configuration }

// NamesConfiguration reports whether a name may lead to a router's address for the shared file.
func NamesConfiguration(to address.Name) bool {
	return address.IsGlobal(to.String()) && strings.HasSuffix(to.String(), "/"+Configuration)
}

// IsConfigurationOfOne reports whether to is a result of [InteriorConfiguration] or
// [EdgeConfiguration] for a single router.
func IsConfigurationOfOne(to string) bool {
	words := strings.Split(to, "/")
	if len(words) < 3 {
		return false
	}
	id := words[len(words)-2]
	return (to == InteriorConfiguration(id) && id != "all") || to == EdgeConfiguration(id)
}

// MaxConfigurationRequest is the size limit of a request for the shared file, in bytes. It includes the
// annotations of the routers on the path.
const MaxConfigurationRequest = 16 << 10

// ReadConfigurationRequest returns the reply address of a message for [Configuration]. isRequest is false
// for a source's reply, which is a message with a serial.
func ReadConfigurationRequest(message []byte) (replyTo string, isRequest bool) {
	if len(message) > MaxConfigurationRequest {
		return "", false
	}
	m, err := amqp.DecodeMessage(message)
	if err != nil || m.Properties == nil {
		return "", false
	}
	body, _ := m.Body.(amqp.Map)
	_, hasSerial := body.Get("serial")
	return m.Properties.ReplyTo.V, !hasSerial
}
