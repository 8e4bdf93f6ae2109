// Package brokers tests link routes and waypoints to external brokers.
package brokers

import (
	"os"
	"testing"

	"qdrouter/tests/internal/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }
