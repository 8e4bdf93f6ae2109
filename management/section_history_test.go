package management

import (
	"fmt"
	"testing"
)

func TestHistoryOfSectionsIsBounded(t *testing.T) {
	r := appliedSections{Settings: map[string]sectionHistory{"z": {}}, Removed: map[string]sectionHistory{}}
	var h settingHistory
	for i := range 2 * maxRemovedSections {
		name := fmt.Sprint("removed", i)
		r.Settings[name] = sectionHistory{"maxCount": {Applied: "maxCount=2"}}
		r.noteRemoved(name)
		h.addFormer(fmt.Sprint(i))
	}
	if r.forgetRemovedSections(); len(r.Removed) != maxRemovedSections || len(r.Settings) != 1 {
		t.Errorf("%d removed sections are left, and those in the file are %v", len(r.Removed), r.Settings)
	}
	if len(h.Former) != maxFormerValues || h.Former[0] != fmt.Sprint(2*maxRemovedSections-1) {
		t.Errorf("the former values are %v", h.Former)
	}
}
