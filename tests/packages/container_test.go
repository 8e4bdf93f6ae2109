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
	var said strings.Builder
	cmd.Dir, cmd.Stdout, cmd.Stderr = rig.Root(), &said, &said
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if t.Failed() {
			t.Logf("%s\n%s", script, said.String()[max(0, said.Len()-3000):])
		}
	})
}

// The image contains one file, a static program. It starts with the chart's configuration, and answers the chart's probes.
func TestImage(t *testing.T) {
	m, dir := localMachine(t), t.TempDir()
	t.Setenv("CONTAINERS_STORAGE_CONF", dir+"/storage.conf")
	m.run(fmt.Sprintf(`printf '[storage]\ndriver="vfs"\ngraphroot="%s/images"\nrunroot="%[1]s/run"\n' >$CONTAINERS_STORAGE_CONF`, dir))
	m.run("make -o dist image VERSION=test; buildah from --name router qdrouter:test")
	root := m.run("buildah mount router")
	m.waitOutput("cd "+root+"; find . -mindepth 1", `^\./qdrouterd$`)
	program, err := elf.Open(root + "/qdrouterd")
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	if program.Section(".interp") != nil {
		t.Error("qdrouterd is linked dynamically")
	}

	clients, management, monitor := freeport.Get(t), freeport.Get(t), freeport.Get(t)
	m.run(fmt.Sprintf(`mkdir %s/etc; sed '1,/^config:/d; s/0\.0\.0\.0/127.0.0.1/; s/ 5672$/ %d/; s/ 5673$/ %d/; s/ 8080$/ %d/' packaging/helm/values.yaml >%[1]s/etc/qdrouterd.conf`, dir, clients, management, monitor))
	entry := m.run(`buildah inspect --format '{{range .OCIv1.Config.Entrypoint}}{{.}} {{end}}' router`)
	start(t, "buildah run --isolation chroot --cap-drop all --volume "+dir+"/etc:/etc/qpid-dispatch:ro router -- "+entry)
	for _, probe := range []string{"healthz", "readyz", "metrics"} {
		m.waitOutput(fmt.Sprintf("curl -si 127.0.0.1:%d/%s", monitor, probe), "^HTTP/1.1 200")
	}
	m.run(fmt.Sprint("dist/bin/qdstat --doctor -b 127.0.0.1:", management))
}

// The Kubernetes API server accepts the manifest and the chart, with strict field validation and its strictest pod security rules.
// There is no node to run them on.
func TestKubernetes(t *testing.T) {
	m, dir := localMachine(t), t.TempDir()
	t.Setenv("HOME", dir)
	t.Setenv("KUBECONFIG", dir+"/config")
	store, peers, api := freeport.Get(t), freeport.Get(t), freeport.Get(t)
	m.run(fmt.Sprintf(`cd; openssl genrsa -out key; token=$(openssl rand -hex 16); echo $token,tester,1,system:masters >tokens
kubectl config set-cluster test --server https://127.0.0.1:%d --certificate-authority ~/apiserver.crt
kubectl config set-credentials test --token $token
kubectl config set-context test --cluster test --user test; kubectl config use-context test`, api))
	start(t, fmt.Sprintf(`cd; store=http://127.0.0.1:%d
etcd --listen-client-urls $store --advertise-client-urls $store --listen-peer-urls http://127.0.0.1:%d &
kube-apiserver --etcd-servers $store --bind-address 127.0.0.1 --secure-port %d --advertise-address 192.0.2.1 --cert-dir . --token-auth-file tokens \
    --service-account-issuer test --service-account-key-file key --service-account-signing-key-file key`, store, peers, api))
	m.waitOutput("kubectl get --raw /readyz", "^ok$")
	m.waitOutput("kubectl label namespace default pod-security.kubernetes.io/warn=restricted", "labeled")

	const apply = "kubectl apply --validate=strict --warnings-as-errors -f "
	m.run(apply + "packaging/kubernetes.yaml")
	m.run("helm lint --strict packaging/helm; helm template packaging/helm | " + apply + "- --dry-run=server")
	m.run(guideCommand(t, "helm install"))
	m.waitOutput("kubectl get deployments -o jsonpath={..image}", `^qdrouter \S+/qdrouter:\S+$`)
	m.run(`kubectl get configmap router -o jsonpath='{.data.qdrouterd\.conf}' >~/conf; dist/bin/qdrouterd --check --strict -c ~/conf`)
}
