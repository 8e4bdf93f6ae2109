// Package transactions tests what a commit or a rollback includes.
package transactions

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
