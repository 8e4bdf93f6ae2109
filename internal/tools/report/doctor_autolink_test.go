package report

import (
	"strings"
	"testing"
	"time"

	"qdrouter/config"
)

func TestDoctorNamesAutoLinksThatCanLoseMessages(t *testing.T) {
	for rest, want := range map[string]string{
		`"a", "in", "active", "auto", null`:       "",
		`"a", "in", "inactive", "auto", "mode"`:   "",
		`"queue/q", "in", "active", null, null`:   "",
		`"a", "in", "active", null, null`:         "Upgrade it",
		`"a", "in", "active", "auto", "topic"`:    "for q from b at router E can lose messages: its prefetch",
		`"a", "out", "active", "auto", "product"`: "set 'mode: queue'",
	} {
		f := routerWith(t, "", `"router.config.autoLink": {"attributeNames": ["address", "connection", "name", "direction", "operStatus", "mode", "sharedReason"],
			"results": [["q", "b", `+rest+`]]}`)
		var out strings.Builder
		healthy, err := Doctor(t.Context(), f.open, "$management", Options{Now: time.Now}, &out)
		if got := out.String(); err != nil || !healthy || !strings.Contains(got, want) || strings.Contains(got, "can lose") != (want != "") {
			t.Errorf("%s: healthy: %v, %v\n%s", rest, healthy, err, got)
		}
	}
}

func TestEachSharedReasonHasARemedy(t *testing.T) {
	for _, reason := range config.TypeByName("router.config.autoLink").Attribute("sharedReason").Enum {
		if sharingCauses[reason] == "" {
			t.Errorf("%s has none", reason)
		}
	}
}
