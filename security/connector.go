package security

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/amqp/sasl"
	"qdrouter/amqp/sasl/proof"
	"qdrouter/internal/bearer"
)

// ConnectorSettings are the attributes of a connector that control how it authenticates.
type ConnectorSettings struct {
	SASLMechanisms string // separated by spaces; empty for all
	Username       string // if empty, no password mechanism is used
	Password       string
	Token          string // if set, only the mechanisms that present it are used
	TLS            bool   // the connector has an sslProfile
	Host           string // the host that it connects to
	Exposed        bool   // see [IsExposed]
	Option         string // the command-line option for SASLMechanisms; "" for a connector
}

// Warnings returns a warning for each unsupported mechanism that the connector names, and one if it can use none (CFG M11).
func (c ConnectorSettings) Warnings() []string {
	var warnings []string
	for name := range strings.FieldsSeq(strings.ToUpper(c.SASLMechanisms)) {
		if takesToken(name) && c.Token == "" {
			warnings = append(warnings, fmt.Sprintf("SASL mechanism %s needs saslTokenFile and is not used", name))
		} else if !takesToken(name) && !isSupported(name) {
			warnings = append(warnings, fmt.Sprintf("SASL mechanism %s is not supported and not used", name))
		}
	}
	if len(ClientMechanisms(c)) == 0 {
		text := "no usable SASL mechanism: authentication will fail"
		if c.Token != "" {
			text += "; a token needs OAUTHBEARER, XOAUTH2 or PLAIN"
		} else if c.Username == "" {
			text += "; all but EXTERNAL and ANONYMOUS need saslUsername and saslPassword"
		}
		warnings = append(warnings, text)
	}
	if c.Exposed && c.Token != "" && c.SASLMechanisms == "" {
		warnings = append(warnings, "authentication will fail: "+c.explainWithheld(bearer.OAuthBearer))
	}
	return warnings
}

func (c ConnectorSettings) explainWithheld(mechanism string) string {
	return mechanism + " would send credentials across the network without TLS: use TLS, or list the mechanism in " +
		cmp.Or(c.Option, "the connector's saslMechanisms")
}

// ClientMechanisms returns the mechanisms that a connector may use, strongest first (CFG M11).
func ClientMechanisms(c ConnectorSettings) []sasl.ClientMechanism {
	allowed := strings.Fields(strings.ToUpper(c.SASLMechanisms))
	mechanisms := slices.DeleteFunc(c.usableMechanisms(), func(m sasl.ClientMechanism) bool {
		return len(allowed) > 0 && !slices.Contains(allowed, m.Name())
	})
	for i, m := range mechanisms {
		if c.Exposed && NeedsTLS(m.Name(), allowed) {
			mechanisms[i] = sasl.Withhold(m, c.explainWithheld(m.Name()))
		}
	}
	return mechanisms
}

// usableMechanisms returns the mechanisms for which the connector has credentials.
func (c ConnectorSettings) usableMechanisms() (all []sasl.ClientMechanism) {
	if c.Token != "" {
		return bearer.ClientMechanisms(c.Username, c.Token)
	}
	if c.TLS { // even without a client certificate (CFG M11)
		all = append(all, sasl.ExternalClient())
	}
	if c.Username != "" {
		for _, m := range proof.SCRAMs {
			all = append(all, m.Client(c.Username, c.Password))
		}
		all = append(all, proof.DigestMD5Client(c.Username, c.Password, c.Host), sasl.PlainClient(c.Username, c.Password))
	}
	return append(all, sasl.AnonymousClient(sasl.AnonymousUser+"@"+hostname()))
}
