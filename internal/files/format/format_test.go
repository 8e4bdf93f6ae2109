package format

import (
	"errors"
	"testing"
)

type limits struct {
	Rate int `json:",omitzero" since:"3"`
}

type record struct {
	Name   string
	Owner  string  `json:",omitzero" since:"2"`
	Limits *limits `json:",omitzero"`
}

func TestDataIsWrittenInTheLowestVersion(t *testing.T) {
	for _, c := range []struct {
		value   record
		version int
		text    string
	}{
		{record{Name: "a"}, 1, `{"Name":"a"}`},
		{record{Name: "a", Owner: "b"}, 2, `{"Version":2,"Name":"a","Owner":"b"}`},
		{record{Name: "a", Limits: &limits{Rate: 5}}, 3, `{"Version":3,"Name":"a","Limits":{"Rate":5}}`},
	} {
		text, err := MarshalJSON(c.value, Lowest(&c.value))
		if err != nil || string(text) != c.text {
			t.Errorf("%+v: got %s, %v; want %s", c.value, text, err, c.text)
		}
		var got record
		if err := UnmarshalJSON("the record", text, &got, uint64(c.version)); err != nil || got.Owner != c.value.Owner || Lowest(got) != c.version {
			t.Errorf("%s: decoded %+v, %v", text, got, err)
		}
	}
}

func TestNewerDataIsToldFromDamage(t *testing.T) {
	for text, newer := range map[string]bool{
		`{"Version":4,"Name":5}`:       true,
		`{"Name":"a","Colour":"red"}`:  true,
		`{"Limits":{"Burst":1}}`:       true,
		`{"Version":"two","Name":"a"}`: false,
		`{"Name":5}`:                   false,
		`{"Name":`:                     false,
		`{"Name":"a","Version":4}`:     true,
		`{"Version":4,"Name":"a"}`:     true,
		`{"Name":"a"}}`:                false,
	} {
		if err := UnmarshalJSON("the record", []byte(text), new(record), 3); err == nil || errors.Is(err, ErrNewer) != newer {
			t.Errorf("%s: got %v, want an error with newer=%v", text, err, newer)
		}
	}
}

func TestFieldNamedVersionDoesNotHideANewerVersion(t *testing.T) {
	var v struct{ Index, Version int }
	if err := UnmarshalJSON("the record", []byte(`{"Index":1,"Version":4}`), &v, 3); !errors.Is(err, ErrNewer) {
		t.Errorf("got %v, want ErrNewer", err)
	}
}
