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
		"release":                    "released settled",
		"settle commit":              "ack settled",
		"ack ack commit":             "ack settled",
		"ack settle commit":          "ack settled",
		"ack release rollback":       "ack settled",
		"ack leave commit":           "ack settled",
		"ack commit commit leave":    "ack settled",
		"ack rollback release leave": "failed settled",
		"ack rollback ack commit":    "ack settled",
		"ack rollback settle commit": "ack settled",
		"ack rollback leave":         "failed settled",
		"ack lose commit":            "lost:T",
		"ack rollback lose":          "lost:",
	} {
		var written []string
		write := func(_ int, state amqp.Raw, settled bool) {
			code, _ := amqp.StateCode(state)
			written = append(written, map[uint64]string{amqp.CodeReleased: "released", amqp.CodeModified: "failed", amqp.CodeTransactionalState: "ack"}[code])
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
			case "commit":
				h.Commit("T")
			case "rollback":
				h.Rollback("T")
			}
		}
		if got := strings.Join(written, " "); got != want || !h.IsEmpty() || len(h.byTxn) > 0 {
			t.Errorf("%s: wrote %q, want %q; still held: %v", steps, got, want, h.byTxn)
		}
	}
}
