// Package sim runs random applications on random networks with random faults, in virtual time. See "Simulation" in tests/README.md.
package sim

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
