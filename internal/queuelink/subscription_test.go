package queuelink

import (
	"strings"
	"testing"
	"unicode/utf8"

	"qdrouter/amqp"
)

func TestIdentifierIsBoundedAndDistinct(t *testing.T) {
	long := strings.Repeat("注", 200)
	seen := map[string]bool{}
	for _, text := range []string{"app", long + "a", long + "b", "a\xff", "a\xfe"} {
		got := Identifier(text)
		if len(got) > maxIdentifier || !utf8.ValidString(got) || seen[got] || Identifier(got) != got {
			t.Errorf("Identifier(%q) = %q", text, got)
		}
		seen[got] = true
	}
}

func TestTemporaryNameStatesItsHost(t *testing.T) {
	want := NewHost("r.1~q~", "b/2")
	if host, topic, ok := ParseTemporaryName(TemporaryName("abc", true, want)); host != want || !topic || !ok {
		t.Errorf("got %q, %t, %t; want the topic at %q", host, topic, ok, want)
	}
	for _, name := range []string{"_$temp.abc", "abc~q~r:b", "_$temp.abc~q~", TemporaryName("abc", true, want) + "/$sub/c/n"} {
		if _, _, ok := ParseTemporaryName(name); ok {
			t.Errorf("%q counts as a temporary node", name)
		}
	}
}

// A broker of any release sends exactly this error. Any other denial must not end a subscription.
func TestReplacementDenialIsRecognized(t *testing.T) {
	for description, want := range map[string]bool{
		`the durable subscription "s" is to another topic, and this link may not replace it`: true,
		"Not authorized": false,
	} {
		if got := IsReplacementDenied(&amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: description}); got != want {
			t.Errorf("%q: got %v, want %v", description, got, want)
		}
	}
}

// The first four fields must state an action that changes nothing.
func TestWithdrawalIsSentAsFind(t *testing.T) {
	c := TopicClient{Container: "app", Name: "sub", Action: Withdraw, Attempt: "1"}
	properties := c.Properties("user")
	if got := ParseTopicClient(properties); got != c {
		t.Errorf("parsed %+v, want %+v", got, c)
	}
	v, _ := properties.Value()
	fields, _ := v.(amqp.Map).Get(propertyTopicClient)
	if got := fields.(amqp.List)[3]; got != "find" {
		t.Errorf("the action is sent as %q, want find", got)
	}
}
