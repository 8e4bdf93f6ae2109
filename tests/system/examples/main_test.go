// Package examples runs the demos and configuration files of examples/ and packaging/.
package examples

import (
	"os"
	"testing"

	"qdrouter/tests/internal/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }
