// Package management tests the management, configuration sections, figures and diagnosis of queues and topics.
package management

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
