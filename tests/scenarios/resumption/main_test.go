// Package resumption tests how senders, consumers and commits continue after the loss of a broker link.
package resumption

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
