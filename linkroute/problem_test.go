package linkroute

import (
	"testing"

	"qdrouter/config"
)

func TestEachSharedReasonHasARemedy(t *testing.T) {
	for _, reason := range config.TypeByName("router.config.autoLink").Attribute("sharedReason").Enum {
		if sharingCauses[reason] == "" {
			t.Errorf("%s has none", reason)
		}
	}
}
