// Package topics tests subscriptions, wildcards and client ids in a network.
package topics

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
