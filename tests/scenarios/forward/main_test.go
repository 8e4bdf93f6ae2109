// Package forward tests queues and subscriptions with forwardTo (QUEUE 14).
package forward

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
