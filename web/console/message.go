package console

import (
	"encoding/hex"
	"fmt"
	"math"
	"unicode/utf8"

	"qdrouter/amqp"
	"qdrouter/internal/base/safetext"
	"qdrouter/management/client"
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

// maxSafeInteger is the largest integer that JavaScript reads exactly.
const maxSafeInteger = 1<<53 - 1

// exactInJavaScript replaces, in place, the numbers that the page would round or fail to parse with their text. Browsed messages can
// contain any number.
func exactInJavaScript(value any) any {
	switch v := value.(type) {
	case int64:
		if v > maxSafeInteger || v < -maxSafeInteger {
			return fmt.Sprint(v)
		}
	case uint64:
		if v > maxSafeInteger {
			return fmt.Sprint(v)
		}
	case float64:
		if math.IsNaN(v) || math.IsInf(v, 0) {
			return fmt.Sprint(v)
		}
	case []any:
		for i := range v {
			v[i] = exactInJavaScript(v[i])
		}
	case client.Map:
		for i := range v {
			v[i].Value = exactInJavaScript(v[i].Value)
		}
	}
	return value
}
