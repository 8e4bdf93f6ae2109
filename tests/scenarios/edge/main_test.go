// Package edge tests what an edge router knows about link routes, and how it ends its proxy links.
package edge

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
