//go:build packages

package packages

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// startAPIServer starts a Kubernetes API server without nodes, and points kubectl and helm at it. It applies its strictest pod
// security rules.
func startAPIServer(t *testing.T) {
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
	rig.Eventually(t, patience, func() bool {
		out, _ := m.try("kubectl get --raw /readyz")
		return out == "ok"
	}, func() string { return "the API server did not become ready" })
	m.waitOutput("kubectl label namespace default pod-security.kubernetes.io/warn=restricted", "labeled")
}

func TestKubernetes(t *testing.T) {
	startAPIServer(t)
	run := func(name string, test func(*testing.T, machine)) {
		t.Run(name, func(t *testing.T) { test(t, localMachine(t)) })
	}
	run("manifests are valid", checkManifests)
	run("bad values are refused", checkBadValues)
	run("default release", checkDefaultRelease)
	run("a new pod knows the queues", checkNewPod)
	run("cluster", checkClusterRelease)
	run("one replica grows into a cluster", checkGrowth)
}

func checkManifests(t *testing.T, m machine) {
	const apply = "kubectl apply --validate=strict --warnings-as-errors --dry-run=server -f "
	m.run(apply + "packaging/kubernetes.yaml")
	for _, values := range []string{
		"", "--set replicas=2", "--set replicas=2,joinWaitSeconds=60", "--set queues.persistent=true,queues.storageClassName=fast", "--set 'config=router {}',replicas=2",
		"--set replicas=5,queues.persistent=true,network.secretName=n,users.secretName=u,tls.secretName=t,tls.plaintext=false",
		`--set-json 'extraPorts=[{"name":"ws","port":8443}],networkPolicy.clients=[{"podSelector":{}}],podAnnotations={"a":"b: c"}'`,
		`--set-json 'extraVolumes=[{"name":"x","secret":{"secretName":"x"}}],extraVolumeMounts=[{"name":"x","mountPath":"/x"}]'`,
		"--set sharedConfiguration.configMapName=network", `--set-json 'sharedConfiguration={"text":"version { serial: 1 }"}'`,
		"--set replicas=3,fullnameOverride=mq,openshift=true,serviceAccount.create=true,podLabels.a=b,priorityClassName=high,podSecurityContext.runAsUser=1000",
		`--set-json 'topologySpreadConstraints=[{"maxSkew":1,"topologyKey":"zone","whenUnsatisfiable":"DoNotSchedule"}]'`,
	} {
		m.run("helm lint --strict packaging/helm " + values + "; helm template packaging/helm " + values + " | " + apply + "-")
	}
}

func checkBadValues(t *testing.T, m machine) {
	for values, want := range map[string]string{
		"replicas=2,queues.persistent=true":      "a cluster of two",
		"tls.plaintext=false":                    "needs tls.secretName",
		"config=x,users.secretName=u":            "config replaces the whole configuration",
		"queues.persistant=true":                 "persistant",
		"config=x,joinWaitSeconds=5":             "joinWaitSeconds cannot apply",
		"fullnameOverride=A_b":                   "fullnameOverride must have",
		"serviceAccount.annotations.a=b":         "needs serviceAccount.create",
		`'podLabels.app\.kubernetes\.io/name=x'`: "podLabels cannot set",
		"drainTimeoutSeconds=0":                  "drainTimeoutSeconds",
	} {
		if out, err := m.try("helm template packaging/helm --set " + values); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: %v, %q, want an error with %q", values, err, out, want)
		}
	}
}

// Other pods can exchange messages and read the probes, but cannot use management or list connections.
func checkDefaultRelease(t *testing.T, m machine) {
	m.run("helm install single packaging/helm")
	p := newPods(t, m, "single")[0]
	p.start(t)
	p.waitReady(t)
	m.run(p.tool("qdstat", 5673, "--doctor"))
	m.waitOutput(p.tool("qdmanage", 5672, "receive news")+" & "+p.tool("qdmanage", 5672, "send news hello")+" >/dev/null; wait", "^hello$")
	if out, err := m.try(p.tool("qdstat", 5672, "-c")); err == nil {
		t.Errorf("a client may use management:\n%s", out)
	}
	for page, want := range map[string]int{"healthz": 200, "metrics": 200, "metrics/detailed": 401} {
		if got := p.get(page); got != want {
			t.Errorf("GET /%s: status %d, want %d", page, got, want)
		}
	}
}

// Every pod can write its state file. The first pod, which the other connects to, knows a queue as soon as it has been replaced.
func checkNewPod(t *testing.T, m machine) {
	m.run("helm install pair packaging/helm --set replicas=2")
	pods := newPods(t, m, "pair")
	for _, p := range pods {
		p.start(t)
		p.waitReady(t)
	}
	m.run(pods[1].tool("qdmanage", 5673, "create --type queue --name orders durable=no")) // the pods have no volume
	for _, p := range pods {
		m.waitOutput("ls "+p.root+"/var/lib/qdrouter-state", `\.directory$`)
	}
	m.waitOutput(pods[0].tool("qdstat", 5673, "--doctor")+" && echo healthy", "healthy$")

	pods[0].router.Terminate(t)
	m.run("rm " + pods[0].root + "/var/lib/qdrouter-state/*; sleep 3") // the other pod's connector backs off
	pods[0].start(t)
	pods[0].waitReady(t)
	m.run(pods[0].tool("qdmanage", 5673, "read --type nameStatus --name orders"))
}

// The release of the guide forms a network and a cluster, with TLS and logins. Its messages survive a restart of each pod.
func checkClusterRelease(t *testing.T, m machine) {
	m.run(guideCommand(t, "helm install"))
	const certificate = `kubectl get secret router-network -o jsonpath='{.data}'`
	before := m.run(certificate)

	values := rig.FencedBlocks(rig.ReadFile(t, "docs/deploy/kubernetes.md"), "yaml")[0]
	writeFile(t, os.Getenv("HOME")+"/values.yaml", []byte(values))
	m.run(`echo secret | dist/bin/qdusers -f ~/users add app; kubectl create secret generic router-users --from-file ~/users
openssl req -x509 -newkey rsa:2048 -nodes -days 90 -subj /CN=router -addext subjectAltName=IP:127.0.0.12 -keyout ~/tls.key -out ~/tls.crt
kubectl create secret tls router-tls --cert ~/tls.crt --key ~/tls.key
helm upgrade router packaging/helm -f ~/values.yaml --set tls.plaintext=true
kubectl get poddisruptionbudget/router networkpolicy/router`)
	if m.run(certificate) != before {
		t.Error("an upgrade has replaced the network's certificate")
	}

	pods := newPods(t, m, "router")
	for _, p := range pods {
		p.start(t)
	}
	for _, p := range pods {
		p.waitReady(t)
	}
	const login = "--sasl-username app --sasl-password secret -t 30 "
	m.run(fmt.Sprintf("dist/bin/qdmanage -b amqps://%s --ssl-trustfile ~/tls.crt %s send orders kept --durable", pods[1].address(5671), login))
	m.waitOutput(pods[0].tool("qdmanage", 5673, "query --type router.node id")+" | grep -c router-", "^3$")
	for _, port := range []int{5672, 55671} {
		if c, err := amqp.Dial(t.Context(), "amqp://"+pods[0].address(port), &amqp.ConnOptions{SASLType: amqp.SASLTypeAnonymous()}); err == nil {
			c.Close()
			t.Errorf("port %d admits an anonymous peer", port)
		}
	}

	for _, p := range pods {
		p.router.Terminate(t)
		if !strings.Contains(strings.Join(p.router.Log(), "\n"), "Drain finished") {
			t.Errorf("%s did not drain", p.name)
		}
		p.start(t)
		p.waitReady(t)
	}
	m.waitOutput(pods[2].tool("qdmanage", 5672, login+"receive orders"), "^kept$")
	m.waitOutput(pods[0].tool("qdstat", 5673, "--doctor")+" && echo healthy", "healthy$")
}

// A persistent replica keeps its messages when the release is upgraded to three replicas, and when the steps of the guide reduce
// it to one again.
func checkGrowth(t *testing.T, m machine) {
	const release = "grown packaging/helm --set queues.persistent=true --set-string 'extraConfig=queue \\{ name: orders \\}'"
	m.run("helm install " + release)
	single := newPods(t, m, "grown")[0]
	single.start(t)
	single.waitReady(t)
	m.run(single.tool("qdmanage", 5672, "send orders kept --durable"))
	single.router.Terminate(t)

	m.run("helm upgrade " + release + " --set replicas=3")
	pods := newPods(t, m, "grown")
	m.run(fmt.Sprintf("cp -a %s/var/lib/qdrouterd %s/var/lib", single.root, pods[0].root))
	for _, p := range slices.Backward(pods) {
		p.start(t)
	}
	for _, p := range pods {
		p.waitReady(t)
	}
	m.waitOutput(pods[2].tool("qdmanage", 5672, "receive orders"), "^kept$")

	m.run(pods[2].tool("qdmanage", 5672, "send orders again --durable") + "; " + pods[0].tool("qdcluster", 5673, "--transfer grown-0"))
	m.run("helm upgrade " + release + " --set replicas=0")
	for _, p := range pods {
		p.router.Terminate(t)
	}
	job := rig.FencedBlocks(rig.ReadFile(t, "docs/reference/details/helm-chart.md"), "yaml")[0]
	writeFile(t, os.Getenv("HOME")+"/job.yaml", []byte(job))
	command := m.run("kubectl apply --validate=strict --warnings-as-errors --dry-run=server -f ~/job.yaml -o jsonpath='{..containers[0].command[*]}'")
	m.run("cp dist/bin/qdcluster " + pods[0].root + "; chroot --userspec=65532:65532 " + pods[0].root + " /" + command)
	m.run("helm upgrade " + release + " --set replicas=1")
	single = newPods(t, m, "grown")[0]
	m.run(fmt.Sprintf("cp -a %s/var/lib/qdrouterd %s/var/lib", pods[0].root, single.root))
	single.start(t)
	single.waitReady(t)
	m.waitOutput(single.tool("qdmanage", 5672, "receive orders"), "^again$")
}

// A pod runs a container of a StatefulSet as a process, with the specification, ConfigMap and Secrets that the API server has. The
// process has its own root directory and loopback address, and the ports are replaced by free ones.
type pod struct {
	name, root, ip string
	command, env   []string
	ports          map[int]int
	router         *rig.Router
}

type statefulSet struct {
	Spec struct {
		Replicas    int
		ServiceName string
		Template    struct {
			Spec struct {
				Containers []struct {
					Command      []string
					Env          []struct{ Name, Value string }
					VolumeMounts []struct{ Name, MountPath string }
				}
				Volumes []struct {
					Name      string
					ConfigMap *struct{ Name string }
					Secret    *struct{ SecretName string }
				}
			}
		}
	}
}

func newPods(t *testing.T, m machine, release string) (pods []*pod) {
	get := func(object string, into any) {
		if err := json.Unmarshal([]byte(m.run("kubectl get -o json "+object)), into); err != nil {
			t.Fatal(err)
		}
	}
	var set statefulSet
	get("statefulset/"+release, &set)
	spec, hosts, ports := set.Spec.Template.Spec, "", map[int]int{}
	for _, port := range []int{55671, 5671, 5672, 5673, 5674, 5770, 8080} {
		ports[port] = freeport.Get(t)
	}
	for i := range set.Spec.Replicas {
		p := &pod{name: fmt.Sprint(release, "-", i), root: t.TempDir(), ip: fmt.Sprint("127.0.0.", 11+i), ports: ports}
		hosts += fmt.Sprintf("%s %s.%s.default.svc\n", p.ip, p.name, set.Spec.ServiceName)
		pods = append(pods, p)
	}
	files := map[string]map[string][]byte{} // by volume and name
	for _, v := range spec.Volumes {
		if v.Secret == nil && v.ConfigMap == nil { // an emptyDir
			continue
		}
		if v.Secret != nil {
			var secret struct{ Data map[string][]byte }
			get("secret/"+v.Secret.SecretName, &secret)
			files[v.Name] = secret.Data
			continue
		}
		var configMap struct{ Data map[string]string }
		get("configmap/"+v.ConfigMap.Name, &configMap)
		files[v.Name] = map[string][]byte{}
		for _, p := range pods {
			files[v.Name][p.name+".conf"] = []byte(p.relocate(configMap.Data[p.name+".conf"]))
		}
	}
	container := spec.Containers[0]
	for _, p := range pods {
		for _, word := range container.Command {
			p.command = append(p.command, strings.ReplaceAll(word, "$(POD_NAME)", p.name))
		}
		for _, variable := range container.Env {
			p.env = append(p.env, variable.Name+"="+variable.Value)
		}
		p.env = append(p.env, "POD_NAME="+p.name)
		writeFile(t, p.root+"/etc/hosts", []byte(hosts))
		for _, mount := range container.VolumeMounts {
			m.run("install -d -g 65532 -m 2770 " + p.root + mount.MountPath) // as fsGroup does
			for name, data := range files[mount.Name] {
				// The kubelet mounts each key as a symbolic link.
				writeFile(t, filepath.Join(p.root, mount.MountPath, "..data", name), data)
				m.run("ln -s ..data/" + name + " " + p.root + mount.MountPath)
			}
		}
		m.run("cp dist/bin/qdrouterd " + p.root + "; chmod 755 " + p.root + "; chgrp -R 65532 " + p.root + "/etc")
		if out, err := p.exec("--check", "--strict").CombinedOutput(); err != nil {
			t.Errorf("%s: --check --strict: %v\n%s", p.name, err, out)
		}
	}
	return pods
}

// relocate gives a configuration the pod's address and ports.
func (p *pod) relocate(conf string) string {
	conf = strings.NewReplacer("    host: 127.0.0.1\n", "", "listener {\n", "listener {\n    host: "+p.ip+"\n").Replace(conf)
	pairs := []string{"0.0.0.0", p.ip}
	for from, to := range p.ports {
		pairs = append(pairs, fmt.Sprint("port: ", from), fmt.Sprint("port: ", to), fmt.Sprint(":", from), fmt.Sprint(":", to))
	}
	return strings.NewReplacer(pairs...).Replace(conf)
}

func (p *pod) exec(more ...string) *exec.Cmd {
	cmd := exec.Command("chroot", "--userspec=65532:65532", "--groups=65532", p.root)
	cmd.Args, cmd.Env = append(append(cmd.Args, p.command...), more...), p.env
	return cmd
}

func (p *pod) start(t *testing.T) { p.router = rig.Run(t, p.exec()) }

func (p *pod) address(port int) string { return fmt.Sprint(p.ip, ":", p.ports[port]) }

// tool returns the command that runs a tool against one of the pod's ports.
func (p *pod) tool(name string, port int, args string) string {
	return fmt.Sprintf("dist/bin/%s -b %s %s", name, p.address(port), args)
}

// get returns the status of a page of the monitoring port, or 0.
func (p *pod) get(page string) int {
	reply, err := http.Get("http://" + p.address(8080) + "/" + page)
	if err != nil {
		return 0
	}
	reply.Body.Close()
	return reply.StatusCode
}

func (p *pod) waitReady(t *testing.T) {
	t.Helper()
	rig.Eventually(t, patience/5, func() bool { return p.get("readyz") == http.StatusOK }, func() string { return p.name + " is not ready" })
}

func writeFile(t *testing.T, path string, data []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, data, 0o440); err != nil {
		t.Fatal(err)
	}
}
