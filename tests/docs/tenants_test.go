package docs

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"qdrouter/internal/testkit/testsize"
	"qdrouter/tests/internal/rig"
)

// The multi-tenant example passes --check --strict and prints the output that its README shows.
func TestTenantsExample(t *testing.T) {
	testsize.Long(t)
	if rig.Foreign() {
		t.Skip("the example applies only to the programs of this tree")
	}
	t.Parallel()
	dir := t.TempDir()
	page, conf := rig.ReadFile(t, "examples/tenants/README.md"), rig.ReadFile(t, "examples/tenants/qdrouterd.conf")
	r := newReader(t)
	r.useFreePorts(conf)
	if err := os.WriteFile(filepath.Join(dir, "qdrouterd.conf"), []byte(r.substitute(conf)), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, m := range listenerPort.FindAllStringSubmatch(r.substitute(conf), -1) {
		r.ports[m[1]] = true
	}
	r.instead["examples/tenants/"], r.instead["-o bin/"], r.instead["mktemp -d"] = dir+"/", "-o "+dir+"/", "mktemp -d -p "+dir
	r.exec(fmt.Sprintf("PATH=%q:$PATH", dir))
	r.followPage(page)
	r.waitJobs()
}
