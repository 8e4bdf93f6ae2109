// Package docs tests the documentation: it runs the commands of the README, the guides and the examples, and checks
// links, limits and rule citations. CONTRIBUTING.md describes the conventions for code blocks.
package docs

import (
	"os"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
)

// patience is the deadline of a wait for something that must happen.
const patience = 60 * time.Second

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }
