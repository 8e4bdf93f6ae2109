package management

import (
	"fmt"
	"testing"
)

func TestHistoryOfSectionsIsBounded(t *testing.T) {
	r := appliedSections{Digests: map[string]string{"z": "digest"}, Settings: map[string]sectionHistory{"z": {}}}
	var h settingHistory
	for i := range 2 * maxRemovedSections {
		r.Settings[fmt.Sprint("removed", i)] = sectionHistory{}
		h.addFormer(fmt.Sprint(i))
	}
	if r.forgetRemovedSections(); len(r.Settings) != maxRemovedSections+1 || r.Settings["z"] == nil {
		t.Errorf("%d sections are left, and the one in the file is %v", len(r.Settings), r.Settings["z"])
	}
	if len(h.Former) != maxFormerValues || h.Former[0] != fmt.Sprint(2*maxRemovedSections-1) {
		t.Errorf("the former values are %v", h.Former)
	}
}
