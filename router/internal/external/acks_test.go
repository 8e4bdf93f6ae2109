package external

import (
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// SEC 12.8
func TestHeldAcks(t *testing.T) {
	for steps, want := range map[string]string{
		"release":                             "released settled",
		"settle discharge commit":             "ack settled",
		"ack ack discharge commit":            "ack",
		"ack settle discharge commit":         "ack settled",
		"ack release discharge rollback":      "ack settled",
		"ack leave discharge commit":          "ack settled",
		"ack discharge discharge commit":      "ack",
		"ack discharge release commit":        "ack",
		"ack discharge release rollback":      "ack released settled",
		"ack discharge rollback release":      "ack released settled",
		"ack discharge leave rollback":        "ack",
		"ack rollback leave":                  "",
		"ack lose discharge commit":           "lost:T",
		"ack discharge release lose rollback": "ack lost:",
	} {
		var written []string
		write := func(_ int, state amqp.Raw, settled bool) {
			code, _ := amqp.StateCode(state)
			written = append(written, map[uint64]string{amqp.CodeReleased: "released", amqp.CodeTransactionalState: "ack"}[code])
			if settled {
				written = append(written, "settled")
			}
		}
		h := NewHeldAcks(write)
		for step := range strings.FieldsSeq(steps) {
			switch step {
			case "ack", "settle":
				h.Dispose(1, queuelink.State("T", amqp.StateAccepted), step == "settle", "T")
			case "release":
				h.Dispose(1, amqp.StateReleased, true, "")
			case "leave":
				h.Settle(1)
			case "lose":
				written = append(written, "lost:"+h.Drop(1))
			case "discharge":
				h.Discharge("T")
			case "commit", "rollback":
				h.End("T", step == "commit", write)
			}
		}
		if got := strings.Join(written, " "); got != want || !h.IsEmpty() || len(h.byTxn) > 0 {
			t.Errorf("%s: wrote %q, want %q; still held: %v", steps, got, want, h.byTxn)
		}
	}
}
