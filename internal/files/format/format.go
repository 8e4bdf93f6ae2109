// Package format holds the versioning rules that all stored and replicated formats share. docs/spec/storage-formats.md lists
// the formats.
//
// A writer uses the lowest version that can express the data, so an older release can read everything until a newer
// feature is used. A reader refuses a version, kind, field or value that it does not know with an error that matches
// [ErrNewer], and leaves the data as it is.
package format

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
)

// First is the version of data that carries no version number.
const First = 1

// ErrNewer matches errors about intact data that only a newer release can read. Such data must not be treated as
// damaged: it is never skipped, quarantined, rejected or overwritten.
var ErrNewer = errors.New("written by a newer release; upgrade this program")

// Check returns an error that matches [ErrNewer] if version is above supported. what names the data, such as "the journal".
func Check(what string, version, supported uint64) error {
	if version <= supported {
		return nil
	}
	return fmt.Errorf("%s has format version %d, and this program reads up to version %d: %w", what, version, supported, ErrNewer)
}

// Unknown returns an error that matches [ErrNewer] for an unknown part of intact data, such as "operation kind 0x5a".
func Unknown(what, part string) error {
	return fmt.Errorf("%s has an unknown %s: %w", what, part, ErrNewer)
}

// Lowest returns the lowest version that can express the struct v. A field that version N added has the tag since:"N"
// and counts only if it is not zero. Nested structs count too.
func Lowest(v any) int { return lowest(reflect.ValueOf(v)) }

func lowest(v reflect.Value) int {
	version := First
	if v = reflect.Indirect(v); v.Kind() != reflect.Struct {
		return version
	}
	for i := range v.NumField() {
		if value := v.Field(i); !value.IsZero() {
			since, _ := strconv.Atoi(v.Type().Field(i).Tag.Get("since")) // 0 without the tag
			version = max(version, since, lowest(value))
		}
	}
	return version
}

// MarshalJSON encodes the struct v, which has at least one encoded field. Versions above [First] are written as the key
// "Version". Fields with a since tag must be omitzero, so that older versions do not contain them.
func MarshalJSON(v any, version int) ([]byte, error) {
	text, err := json.Marshal(v)
	if err != nil || version == First {
		return text, err
	}
	return append(fmt.Appendf(nil, `{"Version":%d,`, version), text[1:]...), nil
}

// UnmarshalJSON decodes what [MarshalJSON] wrote into the struct that v points to. A version above supported or an unknown field
// gives an error that matches [ErrNewer].
func UnmarshalJSON(what string, text []byte, v any, supported uint64) error {
	// Intact data needs only one pass. A version that is not the first key fails it as an unknown field, unless v has such a field.
	_, ownVersion := reflect.TypeOf(v).Elem().FieldByName("Version")
	if version, rest := cutVersion(text); version <= supported && !ownVersion && decodeFields(rest, v) == nil {
		return nil
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(text, &fields); err != nil {
		return err
	}
	if raw, ok := fields["Version"]; ok {
		var version uint64
		if err := json.Unmarshal(raw, &version); err != nil {
			return err
		}
		if err := Check(what, version, supported); err != nil {
			return err
		}
		delete(fields, "Version")
		text, _ = json.Marshal(fields) // every value was just parsed
	}
	err := decodeFields(text, v)
	if err != nil {
		// encoding/json has no error type for this case.
		if name, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok {
			return Unknown(what, "field "+name)
		}
	}
	return err
}

// cutVersion returns the version and the other fields of what [MarshalJSON] wrote. It returns any other text as it is, with [First].
func cutVersion(text []byte) (version uint64, rest []byte) {
	if after, ok := bytes.CutPrefix(text, []byte(`{"Version":`)); ok {
		number, fields, _ := bytes.Cut(after, []byte(`,"`))
		if json.Unmarshal(number, &version) == nil {
			return version, append([]byte(`{"`), fields...)
		}
	}
	return First, text
}

// decodeFields is json.Unmarshal, except that it refuses unknown fields.
func decodeFields(text []byte, v any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(v); err != nil {
		return err
	}
	if len(bytes.Trim(text[decoder.InputOffset():], " \t\r\n")) > 0 {
		return errors.New("unexpected text after a JSON value")
	}
	return nil
}
