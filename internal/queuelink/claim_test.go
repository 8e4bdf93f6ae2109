package queuelink

import (
	"bytes"
	"math"
	"slices"
	"testing"

	"qdrouter/amqp"
)

func TestMarkTagSurvivesEncoding(t *testing.T) {
	const arrived, suspect, behind = 1<<arrivedBits - 1, 3, math.MaxUint32 - 1
	for _, tt := range []struct {
		flags, group uint64
		size         int
	}{{0, 0, markTagMin}, {Claimed | Consumed, math.MaxUint64, MaxMarkTag}} {
		m := NewMark(7, arrived, suspect)
		m.Stamp |= tt.flags
		m.Group = tt.group
		tag := m.AppendTag(nil, behind)
		got, gotBehind := ParseTag(tag)
		if len(tag) != tt.size || got != m || gotBehind != behind || got.Arrived() != arrived || got.Suspect() != suspect {
			t.Errorf("%+v: %x is read as %+v, arrived %d, suspect %d, behind %d", tt, tag, got, got.Arrived(), got.Suspect(), gotBehind)
		}
		if got, _ := ParseTag(tag[:markTagMin-1]); got.Seq != 0 {
			t.Errorf("a short tag is read as %+v, want no mark", got)
		}
	}
}

func TestClaimsSurviveEncoding(t *testing.T) {
	for _, want := range [][]Mark{nil, {NewMark(1, 1000, 2), {Group: 9}, {Seq: 3, Stamp: Consumed, Group: 4}}} {
		var claims Claims
		for _, m := range want {
			claims = claims.Add(m)
		}
		if _, err := amqp.DecodeMessage(claims.Message()); err != nil {
			t.Errorf("the claims %v are not an AMQP message: %v", want, err)
		}
		rest, err := ParseClaims(claims.Message())
		var got []Mark
		for len(rest) > 0 {
			var m Mark
			m, rest = rest.Cut()
			got = append(got, m)
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}
	}
}

func TestMalformedClaimsAreRefused(t *testing.T) {
	valid := Claims{}.Add(Mark{Seq: 1}).Message()
	for name, message := range map[string][]byte{
		"empty":           nil,
		"no length":       []byte(claimsHead),
		"partial claim":   valid[:len(valid)-1],
		"another section": bytes.Replace(valid, []byte{amqp.CodeData}, []byte{amqp.CodeValue}, 1),
	} {
		if _, err := ParseClaims(message); err == nil || err.Condition != amqp.ErrCondDecodeError {
			t.Errorf("%s: %x gives the error %v, want %s", name, message, err, amqp.ErrCondDecodeError)
		}
	}
}
