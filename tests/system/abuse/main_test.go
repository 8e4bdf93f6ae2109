// Package abuse tests routers with misbehaving clients, and with inputs that have broken related routers.
package abuse

import (
	"os"
	"testing"

	"qdrouter/tests/internal/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }
