// Package clients runs the same scenarios with each client library, over TCP, TLS and WebSocket.
package clients

import (
	"os"
	"testing"

	"qdrouter/tests/internal/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }
