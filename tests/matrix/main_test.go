// Package matrix runs every row of [features] over every row of [ways]. A single cell runs with
//
//	go test ./tests/matrix -run 'TestQueueFeatures/second-router/selector/anonymous'
package matrix

import (
	"testing"

	"qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }
