package console

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

func TestInvalidDraftsAreRefused(t *testing.T) {
	for request, want := range map[string]string{
		`{"priority": 256}`:                               "priority must be between 0 and 255",
		`{"ttl": 0}`:                                      "TTL must be between",
		`{"ttl": 4294967296}`:                             "TTL must be between",
		`{"contentType": "tëxt"}`:                         "must be ASCII",
		`{"properties": [{"type": "string"}]}`:            "has no name",
		`{"properties": [{"name": "a", "type": "uuid"}]}`: `has the type "uuid"`,
		`{"properties": [{"name": "a", "type": "int", "value": "2147483648"}]}`:              "is not a valid int",
		`{"properties": [{"name": "a", "type": "boolean", "value": "maybe"}]}`:               "is not a valid boolean",
		`{"properties": [{"name": "a", "type": "string"}, {"name": "a", "type": "string"}]}`: "is given twice",
	} {
		var d draft
		if err := json.Unmarshal([]byte(request), &d); err != nil {
			t.Fatal(err)
		}
		if _, err := d.message(time.Now()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", request, err, want)
		}
	}
}
