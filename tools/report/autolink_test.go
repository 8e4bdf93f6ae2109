package report

import (
	"strings"
	"testing"
	"time"
)

func TestDoctorNamesAutoLinksThatCanLoseMessages(t *testing.T) {
	for rest, want := range map[string]string{
		`"in", "inactive"`: "",
		`"in", "active"`:   "Upgrade it",
		`"out", "active"`:  "for q to b at router E can lose messages: sends are released",
	} {
		f := fakeOf(t, `{"operations": {"GET-MGMT-NODES": []}, "router": {"attributeNames": ["id", "mode"], "results": [["E", "edge"]]},
			"router.config.autoLink": {"attributeNames": ["address", "connection", "direction", "operStatus"], "results": [["q", "b", `+rest+`]]}}`)
		var out strings.Builder
		healthy, err := Doctor(t.Context(), f.open, "$management", Options{Now: time.Now}, &out)
		if got := out.String(); err != nil || !healthy || !strings.Contains(got, want) || strings.Contains(got, "can lose") != (want != "") {
			t.Errorf("%s: healthy: %v, %v\n%s", rest, healthy, err, got)
		}
	}
}

func TestWhyNamesAnIdleConsumerOfAnExternalQueue(t *testing.T) {
	for credit, want := range map[string]bool{"0, 25": true, "0, 1": false, "5, 0": false} {
		f := routerWith(t, "", `"router.config.autoLink": {"attributeNames": ["address", "privateLinks"], "results": [["q", 1]]},
			"router.link": {"attributeNames": ["linkType", "linkDir", "owningAddr", "creditAvailable", "zeroCreditSeconds"],
			"results": [["endpoint", "out", "M1q", `+credit+`]]}`)
		var out strings.Builder
		err := Why(t.Context(), f.open, "$management", "q", Options{Now: time.Now}, &out)
		if err != nil || strings.Contains(out.String(), "wait at the external broker") != want {
			t.Errorf("%s: %v\n%s", credit, err, &out)
		}
	}
}
