// Package sites tests site replication: switchover, promotion and the return of a site.
package sites

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
