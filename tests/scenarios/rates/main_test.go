// Package rates tests rate limits, and the messages and commits of senders that lack credit.
package rates

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
