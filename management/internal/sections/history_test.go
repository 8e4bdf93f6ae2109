package sections

import (
	"fmt"
	"testing"
)

func TestHistoryOfSectionsKeepsTheLatestValues(t *testing.T) {
	r := record{Settings: map[string]*sectionHistory{}}
	var h settingHistory
	for i := 2 * maxRemovedSections; i > 0; i-- {
		r.Settings[fmt.Sprint(i)] = &sectionHistory{Values: map[string]settingHistory{"maxCount": {Applied: "maxCount=2"}}}
		r.noteRemoved(fmt.Sprint(i))
		h.addFormer(fmt.Sprint(i))
	}
	if len(r.Removed) != maxRemovedSections || r.Removed[0].Key != fmt.Sprint(maxRemovedSections) {
		t.Errorf("the removed sections are %v", r.Removed)
	}
	h.addFormer("3")
	if fmt.Sprint(h.Former) != "[3 1 2 4 5 6 7 8]" {
		t.Errorf("the former values are %v", h.Former)
	}
}
