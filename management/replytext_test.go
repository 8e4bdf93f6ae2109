package management

import (
	"bytes"
	"strings"
	"testing"

	"qdrouter/amqp"
)

func TestRepairText(t *testing.T) {
	value := func(text string, symbol amqp.Symbol) []byte {
		long := strings.Repeat(text, 100)
		return amqp.AppendValue(nil, amqp.Map{
			{Key: text, Value: amqp.List{nil, uint64(0xa1ffffffffff), []byte("\xa1\x01\xff"), amqp.UUID{0xa1, 1, 0xff}, long, amqp.List{}}},
			{Key: symbol, Value: amqp.Described{Descriptor: symbol, Value: text}},
			{Key: "arrays", Value: amqp.Array{Descriptor: symbol, Items: []any{
				amqp.Array{Items: []any{text, long}}, amqp.Array{Items: []any{uint8(0xa1), uint8(1), uint8(0xff)}},
			}}},
		})
	}
	got, want := value("é\xff注\xe6\xb3", "sé"), value("é?注??", "s??")
	for n := range got {
		repairText(bytes.Clone(got[:n])) // must not panic
	}
	if repairText(got); !bytes.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
