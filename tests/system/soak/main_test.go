// Package soak kills and pauses routers under traffic. "make soak" runs the long versions.
package soak

import (
	"os"
	"testing"

	"qdrouter/tests/internal/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }
