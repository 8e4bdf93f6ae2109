package selector

import (
	"testing"

	"qdrouter/amqp"
)

func TestNamesIDsAndTimes(t *testing.T) {
	withProperties := func(p amqp.Properties) *amqp.Message { return &amqp.Message{Properties: &p} }
	named := &amqp.Message{ApplicationProperties: amqp.Map{
		{Key: "a-b", Value: 1}, {Key: `say "x"`, Value: 2}, {Key: "a€", Value: 3}, {Key: "e\u0301", Value: 4}, {Key: "NOT", Value: 5}, {Key: "JMSOwn", Value: 6},
	}}
	for _, tt := range []struct {
		text string
		m    *amqp.Message
		want bool
	}{
		{`"a-b" = 1 AND "say ""x""" = 2 AND "NOT" = 5 AND "JMSOwn" = 6 AND "JMSPriority" = 4`, named, true},
		{"a€ = 3 AND e\u0301 = 4 AND €uro IS NULL", named, true},
		{"JMSExpiration = 0 AND JMSTimestamp = 0 AND amqp.absolute_expiry_time IS NULL", named, true},
		{"JMSExpiration = 0", withProperties(amqp.Properties{AbsoluteExpiryTime: amqp.Some(amqp.Timestamp(-5))}), true},
		{"JMSExpiration = 5", withProperties(amqp.Properties{AbsoluteExpiryTime: amqp.Some(amqp.Timestamp(5))}), true},
		{"JMSCorrelationID = 'ID:AMQP_STRING:x' AND 'ID:AMQP_NO_PREFIX:x' = JMSCorrelationID AND JMSCorrelationID IN ('x')", withProperties(amqp.Properties{CorrelationID: "x"}), true},
		{"JMSCorrelationID = 'ID:AMQP_STRING:y' OR JMSCorrelationID <> 'ID:AMQP_STRING:x'", withProperties(amqp.Properties{CorrelationID: "x"}), false},
		{"JMSCorrelationID = 'ID:AMQP_STRING:ID:AMQP_ULONG:1' AND JMSCorrelationID = 'ID:AMQP_ULONG:1'", withProperties(amqp.Properties{CorrelationID: "ID:AMQP_ULONG:1"}), true},
		{"JMSMessageID = 'ID:AMQP_STRING:ID:AMQP_STRING:x' AND JMSMessageID = 'ID:AMQP_STRING:x'", withProperties(amqp.Properties{MessageID: "ID:AMQP_STRING:x"}), true},
		{"JMSMessageID = 'x'", withProperties(amqp.Properties{MessageID: "x"}), false},
		{"TRUE AND (1 < 2) = TRUE AND 'a' < 'b' AND '' = ''", named, true},
	} {
		tt.m.Body = "m"
		if s, err := Parse(tt.text); err != nil {
			t.Errorf("%s: %v", tt.text, err)
		} else if got := s.Match(tt.m.Append(nil), 0); got != tt.want {
			t.Errorf("%s is %v, want %v", tt.text, got, tt.want)
		}
	}
}

func TestExpiryFollowsTheQueue(t *testing.T) {
	ttl := &amqp.Header{TTL: amqp.Some[uint32](5)}
	both := &amqp.Message{Header: ttl, Properties: &amqp.Properties{AbsoluteExpiryTime: amqp.Some(amqp.Timestamp(7))}, Body: "m"}
	for _, tt := range []struct {
		text    string
		m       *amqp.Message
		expires int64
	}{
		{"JMSExpiration = 0 AND amqp.ttl IS NULL AND amqp.absolute_expiry_time IS NULL", both, 0},
		{"JMSExpiration = 7 AND amqp.ttl = 5", both, 6},
		{"JMSExpiration = 6", &amqp.Message{Header: ttl, Body: "m"}, 6},
	} {
		if s, err := Parse(tt.text); err != nil || !s.MatchQueued(tt.m.Append(nil), 0, tt.expires) {
			t.Errorf("%s does not match: %v", tt.text, err)
		}
	}
}

func TestSelectorsOfTheWrongTypeAreRefused(t *testing.T) {
	for _, text := range []string{
		"1+2", "'abc'", "-a", "a > TRUE", "FALSE <= a", "a BETWEEN FALSE AND TRUE", "a AND 1", "'x' OR a", "NOT 5",
		"a + TRUE = 1", "'x' * 2 = a", "-'x' = a", `"a = 1`,
	} {
		if _, err := Parse(text); err == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}
