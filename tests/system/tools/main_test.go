// Package tools tests qdstat and qdmanage against running routers, and their diagnosis of faults.
package tools

import (
	"os"
	"testing"

	"qdrouter/tests/internal/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }
