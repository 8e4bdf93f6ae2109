package queuelink

import (
	"strings"
	"testing"

	"qdrouter/amqp"
)

func TestOversizedCoordinatorMessageIsRefused(t *testing.T) {
	declare := amqp.Message{Body: amqp.Described{Descriptor: uint64(amqp.CodeDeclare), Value: amqp.List{nil, make([]byte, maxRequest)}}}
	if _, refusal := ParseRequest(declare.Append(nil)); refusal == nil || !strings.Contains(refusal.Description, "at most 4096 bytes") {
		t.Errorf("refusal %v", refusal)
	}
}
