package selector

import (
	"math"
	"strings"
	"testing"

	"qdrouter/amqp"
)

func message() []byte {
	return (&amqp.Message{
		Header:     &amqp.Header{Priority: amqp.Some[uint8](7), Durable: true},
		Properties: &amqp.Properties{Subject: amqp.Some("news"), GroupSequence: amqp.Some[uint32](1<<32 - 1), MessageID: uint64(5)},
		ApplicationProperties: amqp.Map{
			{Key: "colour", Value: "red"}, {Key: "size", Value: int32(5)}, {Key: "weight", Value: 2.5}, {Key: "hot", Value: true},
			{Key: "rate", Value: "50%_x"}, {Key: "price", Value: float32(1.1)}, {Key: "quote", Value: "it's"}, {Key: "größe", Value: "süß"},
		},
		Body: "x",
	}).Append(nil)
}

func TestSelectorsAreTrueFalseOrUnknown(t *testing.T) {
	m := message()
	for _, tt := range []struct {
		text string
		want string // true, false, unknown
	}{
		{"colour = 'red'", "true"}, {"colour <> 'red'", "false"}, {"colour = 5", "false"}, {"NOT colour = 5", "true"},
		{"size = 5 AND weight = 2.5", "true"}, {"size = 5.0 and size < 6 and size > -1", "true"}, {"size < 5 OR NOT hot", "false"},
		{"nothing = 'x'", "unknown"}, {"NOT nothing = 'x'", "unknown"}, {"nothing = 'x' OR hot", "true"}, {"hot OR nothing", "true"},
		{"nothing = 'x' AND size < 5", "false"}, {"nothing = 'x' AND hot", "unknown"}, {"nothing OR size < 5", "unknown"},
		{"nothing IS NULL AND colour IS NOT NULL", "true"}, {"nothing + 1 IS NULL", "true"},
		{"colour IN ('blue', 'red')", "true"}, {"colour NOT IN ('blue', 'red')", "false"}, {"nothing NOT IN ('x')", "unknown"}, {"size IN (-1, 5)", "true"},
		{"size BETWEEN 5 AND 6 AND hot", "true"}, {"size NOT BETWEEN 1 AND 4", "true"}, {"nothing BETWEEN 1 AND 2", "unknown"},
		{"2 + 3 * 4 = 14 AND (2 + 3) * 4 = 20", "true"}, {"7 / 2 = 3 AND 7 / 2.0 = 3.5", "true"}, {"size / 0 = 1", "unknown"}, {"- -size - 5 = 0", "true"},
		{"0x1F = 31 AND 1e3 = 1000 AND .5 = 5e-1 AND 7. = 7L AND 2.5f = weight", "true"},
		{"-9223372036854775808 < 0", "true"}, {"9007199254740993 = 9007199254740992", "false"},
		{"colour LIKE 'r%'", "true"}, {"colour LIKE '_e_'", "true"}, {"colour LIKE '%e'", "false"}, {"colour NOT LIKE '%e%d%'", "false"},
		{"rate LIKE '50!%!__' ESCAPE '!'", "true"}, {"rate LIKE '50!%!%_' ESCAPE '!'", "false"}, {"nothing LIKE '%'", "unknown"}, {"size LIKE '5'", "false"},
		{"size NOT IN ('a', 'b')", "false"}, {"colour NOT IN (1, 2)", "false"}, {"size NOT IN ('a', 6.5)", "true"}, {"colour NOT IN ('a')", "true"},
		{"colour NOT BETWEEN 1 AND 4", "false"}, {"size NOT BETWEEN 5 AND 6", "false"}, {"size NOT BETWEEN 6 AND 7", "true"}, {"nothing NOT BETWEEN 1 AND 2", "unknown"},
		{"size NOT LIKE 'a'", "false"}, {"colour NOT LIKE 'a'", "true"}, {"nothing NOT LIKE 'a'", "unknown"}, {"NOT (size IN ('a'))", "true"},
		{"price = 1.1F AND price IN (1.1f) AND -price = -1.1F", "true"}, {"price > 1.1F", "false"}, {"price = 1.1", "false"}, {"1e40F = 1e40", "true"},
		{"quote = 'it''s'", "true"}, {"größe LIKE 's_ß'", "true"},
		{"JMSPriority = 7 AND JMSDeliveryMode = 'PERSISTENT' AND amqp.durable", "true"}, {"JMSType = 'news' AND amqp.subject = 'news'", "true"},
		{"JMSMessageID = 'ID:AMQP_ULONG:5' AND amqp.message_id = 5", "true"}, {"JMSRedelivered AND JMSXDeliveryCount = 3 AND amqp.delivery_count = 2", "true"},
		{"JMSXGroupSeq = -1 AND amqp.group_sequence = 4294967295", "true"}, {"JMSCorrelationID IS NULL", "true"},
	} {
		s, err := Parse(tt.text)
		if err != nil {
			t.Errorf("%s: %v", tt.text, err)
			continue
		}
		taken := s.Match(m, 2)
		read := Message{deliveryCount: 2}
		read.read(m, s.depth, s.properties, math.MaxInt)
		s.load(&read)
		got := "unknown"
		if v := s.eval(s.root); v.kind == kindBool {
			got = map[bool]string{true: "true", false: "false"}[v.truth]
		}
		if got != tt.want || taken != (tt.want == "true") {
			t.Errorf("%s is %s, taken %v; want %s", tt.text, got, taken, tt.want)
		}
	}
}

func TestSyntaxErrorsGiveThePosition(t *testing.T) {
	for _, tt := range []struct{ text, want string }{
		{"", "character 1: the end"}, {"colour =", "character 9: the end"}, {"= 'red'", `character 1: "="`}, {"ö = 'red", "character 5: the string"},
		{"hot)", `character 4: ")"`}, {"(hot", "character 5: the end"}, {"colour IN 'red'", "character 11:"}, {"colour IN ('red'", "character 17:"},
		{"colour NOT 'red'", "character 12:"}, {"colour # 5", "character 8:"}, {"5a = 5", "character 1:"}, {"99999999999999999999 = 1", "character 1:"},
		{"a LIKE 'x!' ESCAPE '!'", "escape"}, {"a LIKE 'x' ESCAPE '!!'", "one character"}, {"a IN (b)", "character 7:"}, {"JMSNothing = 1", "not a message field"},
		{strings.Repeat("(", 1000), "nested expressions"}, {strings.Repeat("NOT ", 1000) + "a", "nested expressions"}, {strings.Repeat("-", 1000) + "a", "nested expressions"},
		{strings.Repeat("a OR ", 5000) + "a", "bytes long"},
	} {
		if _, err := Parse(tt.text); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%.40q: error %v, want %q", tt.text, err, tt.want)
		}
	}
}

func BenchmarkMatch(b *testing.B) {
	s, err := Parse("colour = 'red' AND size > 3")
	if err != nil {
		b.Fatal(err)
	}
	m := message()
	b.ReportAllocs()
	for b.Loop() {
		s.Match(m, 0)
	}
}
