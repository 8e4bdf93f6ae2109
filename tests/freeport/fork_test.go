package freeport

import (
	"os/exec"
	"testing"
)

func TestPortIsFreeWhileProcessesStart(t *testing.T) {
	for range 4 {
		go func() {
			for t.Context().Err() == nil {
				_ = exec.Command("true").Run()
			}
		}()
	}
	for range 2000 {
		ln, err := listen(Get(t))
		if err != nil {
			t.Fatal(err)
		}
		ln.Close()
	}
}
