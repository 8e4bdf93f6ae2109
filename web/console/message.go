package console

import (
	"encoding/hex"
	"fmt"
	"unicode/utf8"

	"qdrouter/amqp"
	"qdrouter/internal/safetext"
)

// maxShown limits the message body that is sent to the page, in bytes.
const maxShown = 16 << 10

// messageForDisplay returns the body of a message as text, and its subject.
func messageForDisplay(encoded []byte) map[string]any {
	m, err := amqp.DecodeCompactMessage(encoded)
	if err != nil {
		return map[string]any{"body": fmt.Sprintf("%d bytes that are not a valid AMQP message: %v", len(encoded), err)}
	}
	said := map[string]any{"body": bodyText(m.Body)}
	if p := m.Properties; p != nil && p.Subject.V != "" {
		said["subject"] = p.Subject.V
	}
	return said
}

func bodyText(body any) string {
	var text string
	switch body := body.(type) {
	case nil:
		return ""
	case string:
		text = body
	case []byte:
		if !utf8.Valid(body) {
			return fmt.Sprintf("%d bytes: %s", len(body), hex.Dump(body[:min(len(body), 1<<10)]))
		}
		text = string(body)
	default:
		text = fmt.Sprint(body)
	}
	if len(text) > maxShown {
		return fmt.Sprintf("%s… (%d bytes)", safetext.Truncate(text, maxShown), len(text))
	}
	return text
}
