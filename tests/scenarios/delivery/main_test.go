// Package delivery tests how queues take and deliver messages: limits, shards, groups, last values, poison messages and temporary queues.
package delivery

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
