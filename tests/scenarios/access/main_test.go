// Package access tests who may use queues and topics: policy, tenants, quotas, tokens and restricted edge routers.
package access

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
