package certs

import (
	"strings"
	"testing"
)

func TestKeyDerivationIsLimited(t *testing.T) {
	p := pbkdf2Params{Iterations: maxIterations + 1}
	if _, err := p.DeriveKey([]byte("secret"), 32); err == nil || !strings.Contains(err.Error(), "10000001 iterations") {
		t.Errorf("error %v", err)
	}
}
