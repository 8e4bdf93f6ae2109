// Command docgen forwards to qdrouter/internal/tools/docgen, so that the path of
// release 7557758 keeps working. Run it from the root of the repository.
package main

import (
	"fmt"
	"os"
	"os/exec"
)

func main() {
	cmd := exec.Command("go", "run", "./internal/tools/docgen")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, "docgen:", err)
		os.Exit(1)
	}
}
