//go:build packages

package packages

import (
	"debug/elf"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// start runs a script until the test ends.
func start(t *testing.T, script string) {
	t.Helper()
	cmd := exec.Command("unshare", "--pid", "--mount-proc", "--kill-child", "bash", "-ec", script) // a PID namespace, so that its children die with it
	var output strings.Builder
	cmd.Dir, cmd.Stdout, cmd.Stderr = rig.Root(), &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if t.Failed() {
			t.Logf("%s\n%s", script, output.String()[max(0, output.Len()-3000):])
		}
	})
}

// The image contains static programs and root certificates. It starts with the manifest's configuration, and answers its probes.
func TestImage(t *testing.T) {
	m, dir := localMachine(t), t.TempDir()
	t.Setenv("CONTAINERS_STORAGE_CONF", dir+"/storage.conf")
	m.run(fmt.Sprintf(`printf '[storage]\ndriver="vfs"\ngraphroot="%s/images"\nrunroot="%[1]s/run"\n' >$CONTAINERS_STORAGE_CONF`, dir))
	m.run("make -o dist image VERSION=test; buildah from --name router qdrouter:test")
	root := m.run("buildah mount router")
	m.waitOutput("cd "+root+"; find . -type f -printf '%f\\n' | sort | xargs", `^ca-certificates.crt qdcluster qdmanage qdreplicate qdrouterd qdstat qdusers$`)
	m.waitOutput("grep -c 'BEGIN CERTIFICATE' "+root+"/etc/ssl/certs/ca-certificates.crt", `^\d{3}$`)
	m.waitOutput("cd "+root+"; stat -c '%u %a' var/lib var/lib/qdrouterd", "^0 755\n65532 755$")
	m.waitOutput("buildah inspect --format '{{.OCIv1.Config.Env}}' router", "STATE_DIRECTORY=/var/lib/qdrouterd")
	program, err := elf.Open(root + "/qdrouterd")
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	if program.Section(".interp") != nil {
		t.Error("qdrouterd is linked dynamically")
	}

	clients, management, monitor := freeport.Get(t), freeport.Get(t), freeport.Get(t)
	m.run(fmt.Sprintf(`mkdir %s/etc; sed '1,/qdrouterd.conf: |/d; /^---/,$d; s/ 5672$/ %d\nhost: 127.0.0.1/; s/ 5673$/ %d/; s/ 8080$/ %d\nhost: 127.0.0.1/' packaging/kubernetes.yaml >%[1]s/etc/qdrouterd.conf`, dir, clients, management, monitor))
	entry := m.run(`buildah inspect --format '{{range .OCIv1.Config.Entrypoint}}{{.}} {{end}}' router`)
	start(t, "buildah run --isolation chroot --cap-drop all --volume "+dir+"/etc:/etc/qpid-dispatch:ro router -- "+entry)
	for _, probe := range []string{"healthz", "readyz", "metrics"} {
		m.waitOutput(fmt.Sprintf("curl -si 127.0.0.1:%d/%s", monitor, probe), "^HTTP/1.1 200")
	}
	m.run(fmt.Sprint("buildah run --isolation chroot router -- qdstat --doctor -b 127.0.0.1:", management))

	dev := freeport.Get(t)
	start(t, fmt.Sprint("buildah run --isolation chroot --cap-drop all --env QDROUTER_DEV_HOST=127.0.0.1 router -- ", entry, " --dev --port ", dev))
	m.waitOutput(fmt.Sprintf("dist/bin/qdmanage -b 127.0.0.1:%d send orders hello && dist/bin/qdmanage -b 127.0.0.1:%[1]d receive orders", dev), "hello$")
}
