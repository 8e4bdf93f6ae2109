// Package console tests the web console in a browser, and the cost of monitoring a large network.
package console

import (
	"os"
	"testing"

	"qdrouter/tests/internal/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }
