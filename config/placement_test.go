package config

import (
	"fmt"
	"regexp"
	"testing"
)

func TestBadQueuePlacementIsRefusedWithItsPlace(t *testing.T) {
	for format, text := range map[Format]string{
		FormatConf: "router {\n    id: A\n    queuePlacement: nearby\n}\n",
		FormatYAML: "router:\n  id: A\n  queuePlacement: nearby\n",
	} {
		_, err := Parse("file", format, []byte(text))
		if !regexp.MustCompile(`file:3: .*queuePlacement.*nearby`).MatchString(fmt.Sprint(err)) {
			t.Errorf("%q gives the error %v", text, err)
		}
	}
}
