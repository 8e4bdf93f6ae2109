package cli

import (
	"strings"
	"testing"
)

// A request for another router must not be carried out by the local one.
func TestLocalAgentExcludesAnotherRouter(t *testing.T) {
	var c Connection
	flags := c.Flags()
	c.TargetFlags(flags)
	if err := flags.Parse([]string{"-b", "127.0.0.1:1/_local/$management", "-r", "B"}); err != nil {
		t.Fatal(err)
	}
	if _, _, err := c.Dial(t.Context()); err == nil || !strings.Contains(err.Error(), "cannot be combined") {
		t.Errorf("got %v", err)
	}
}
