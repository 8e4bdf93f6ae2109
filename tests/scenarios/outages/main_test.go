// Package outages tests what stops, drains and changes of leader do to the work of clients.
package outages

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
