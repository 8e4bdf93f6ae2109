// Package directory tests how routers learn where queues and topics are, and what an address means meanwhile.
package directory

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
