package testnet

import (
	"os/exec"

	"qdrouter/tests/internal/rig"
)

// RunQdstat runs qdstat at a router, and returns its output and exit status.
func (n *Network) RunQdstat(id string, args ...string) (out string, status int) {
	cmd := exec.Command(rig.Program("qdstat"), append([]string{"-b", n.Nodes[id].AddrOf("clients")}, args...)...)
	text, _ := cmd.CombinedOutput()
	return string(text), cmd.ProcessState.ExitCode()
}

// WaitHealthy waits until qdstat --doctor at a router exits with status 0, and returns its output.
func (n *Network) WaitHealthy(id string) (out string) {
	n.T.Helper()
	rig.Eventually(n.T, Patience, func() bool {
		var status int
		out, status = n.RunQdstat(id, "--doctor")
		return status == 0
	}, func() string { return "--doctor finds problems:\n" + out })
	return out
}
