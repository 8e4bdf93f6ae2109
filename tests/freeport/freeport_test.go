package freeport

import (
	"runtime"
	"testing"
)

func TestBlockStaysClaimedAfterGarbageCollection(t *testing.T) {
	port := Get(t)
	for range 10 {
		runtime.GC()
		runtime.Gosched()
	}
	if ln, err := listen(port - port%size); err == nil {
		ln.Close()
		t.Errorf("another process could claim the block of port %d", port)
	}
}
