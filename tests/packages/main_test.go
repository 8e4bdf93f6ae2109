//go:build packages

package packages

import (
	"os"
	"testing"

	"qdrouter/tests/internal/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.RunWithOwnState(m)) }
