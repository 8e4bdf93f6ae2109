//go:build interop

package interop

import (
	"crypto/x509"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"
	"gopkg.in/yaml.v3"

	"qdrouter/internal/testkit/issuertest"
	"qdrouter/security/certs/testca"
	"qdrouter/tests/internal/rig"
)

// A manifest has the fields of a ConfigMap, Secret, Service, NetworkPolicy or StatefulSet that the tests read.
type manifest struct {
	Kind     string
	Metadata struct{ Name string }
	Data     map[string]string
	Spec     struct {
		Type     string
		Selector map[string]any
		Ports    []struct{ Port int }
		Ingress  []struct {
			From  []any
			Ports []struct{ Port int }
		}
		Template struct {
			Metadata struct{ Annotations map[string]string }
			Spec     podSpec
		}
	}
}

type podSpec struct {
	Containers []struct {
		Command []string
		Env     []struct{ Name, Value string }
		Mounts  []struct {
			Name string
			Path string `yaml:"mountPath"`
		} `yaml:"volumeMounts"`
	}
	Volumes []struct {
		Name      string
		ConfigMap struct{ Name string } `yaml:"configMap"`
		Secret    struct {
			Name string `yaml:"secretName"`
		}
	}
}

func TestChartRefusesADurableQueueWithoutAVolume(t *testing.T) {
	for values, refused := range map[string]bool{
		`extraConfig: "queue {\n name: q\n}"`:                            true,
		`extraConfig: "topicTemplate { prefix: ${P}; durable: yes }"`:    true,
		`extraConfig: "queue { name: ${POD_NAME}; durable: no }"`:        false,
		`extraConfig: "queue { name: durable-orders }"`:                  true,
		`extraConfig: "# queue { name: q }"`:                             false,
		`extraConfig: "broker { dataDir: /volume }\nqueue { name: q }"`:  false,
		`{extraConfig: "queue { name: q }", queues: {persistent: true}}`: false,
	} {
		all, err := renderChart(t, values)
		if (err != nil) != refused || (refused && !strings.Contains(err.Error(), "durable: no")) {
			t.Errorf("%s: %v, want a refusal: %t", values, err, refused)
		}
		if err == nil {
			env := fmt.Sprint(all["StatefulSet/router"].Spec.Template.Spec.Containers[0].Env)
			if strings.Contains(env, "{QDROUTER_STATE_LASTS no}") == strings.Contains(values, "persistent") {
				t.Errorf("%s: the environment is %s", values, env)
			}
		}
	}
}

// renderChart returns the manifests of the release "router" by KIND/NAME. Each of values is the text of one file.
func renderChart(t *testing.T, values ...string) (map[string]manifest, error) {
	var stderr strings.Builder
	cmd := exec.Command(filepath.Join(rig.Root(), "bin/helm4/bin/helm"), "template", "router", "packaging/helm", "--namespace", "default")
	cmd.Dir, cmd.Stderr = rig.Root(), &stderr
	for _, text := range values {
		file := filepath.Join(t.TempDir(), "values.yaml")
		issuertest.WriteFile(t, file, text)
		cmd.Args = append(cmd.Args, "-f", file)
	}
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, &stderr)
	}
	return parseManifests(string(out))
}

// parseManifests returns the documents of a YAML file by KIND/NAME.
func parseManifests(file string) (map[string]manifest, error) {
	all := map[string]manifest{}
	for text := range strings.SplitSeq(file, "\n---\n") {
		var m manifest
		if err := yaml.Unmarshal([]byte(text), &m); err != nil {
			return nil, err
		}
		all[m.Kind+"/"+m.Metadata.Name] = m
	}
	return all, nil
}

// startPod runs the container of a pod as a process, with its volumes in a directory. files has the ConfigMap and the Secrets by name.
func (d *deployment) startPod(ordinal int, spec podSpec, files map[string]map[string]string) {
	name, ip := fmt.Sprint("router-", ordinal), fmt.Sprint("127.0.0.", ordinal+1)
	root := filepath.Join(d.dir, name)
	relocate := strings.NewReplacer("/etc/", root+"/etc/", "/var/", root+"/var/", "$(POD_NAME)", name,
		"    host: 127.0.0.1\n", "", "listener {\n", "listener {\n    host: "+ip+"\n", "roster {\n", "roster {\n    host: "+ip+"\n", "0.0.0.0", ip).Replace
	volumes := map[string]map[string]string{}
	for _, v := range spec.Volumes {
		volumes[v.Name] = files[v.Secret.Name+v.ConfigMap.Name]
	}
	container := spec.Containers[0]
	for _, mount := range container.Mounts {
		for file, text := range volumes[mount.Name] {
			if mount.Name == "config" {
				text = relocate(d.withFreePorts(text))
			}
			d.write(filepath.Join(name, mount.Path, file), text)
		}
	}
	command := "env"
	for _, v := range container.Env {
		command += fmt.Sprintf(" %s=%q", v.Name, v.Value)
	}
	router := d.start(relocate(command + " qdrouterd " + strings.Join(container.Command[1:], " ")))
	d.t.Cleanup(router.Kill) // the last members could not drain
}

// guideValues returns the values files of the Kubernetes guide: those of the secure deployment, and that of a hub.
func guideValues(t *testing.T) (secure []string, hub string) {
	for _, block := range rig.FencedBlocks(rig.ReadFile(t, "docs/deploy/kubernetes.md"), "yaml") {
		if strings.HasPrefix(block, "# helm values for a hub\n") {
			hub = block
		} else {
			secure = append(secure, block)
		}
	}
	return secure, hub
}

// The values of the Kubernetes guide give a whole deployment. The provider's keys come from a file.
func TestDeploymentFromTheChart(t *testing.T) {
	t.Parallel()
	d, key := newDeployment(t, "router.default.svc"), issuertest.NewKey("k")
	d.write("keys.json", string(issuertest.KeySet(key)))
	values, _ := guideValues(t)
	all, err := renderChart(t, append(values, "tokenIssuer: {jwksFile: keys.json}")...)
	d.check(err)

	ca := testca.New(t, "CA")
	ca.Write(t, d.dir, "ca")
	ca.Issue(t, x509.Certificate{DNSNames: []string{d.host}, NotAfter: time.Now().AddDate(1, 0, 0)}).Write(t, d.dir, "tls")
	d.run("mv ca.pem ca.crt; for user in admin app; do echo $user-secret | tee $user.password | qdusers -f users add $user; done")
	files := map[string]map[string]string{
		"router":         all["ConfigMap/router"].Data,
		"router-shared":  all["ConfigMap/router-shared"].Data,
		"router-network": d.secretFiles(all["Secret/router-network"]),
		"router-tls":     {"tls.crt": d.read("tls.pem"), "tls.key": d.read("tls.key")},
		"router-users":   {"users": d.read("users")},
	}
	hosts := "127.0.0.1 " + d.host + "\n"
	for i := range 3 {
		hosts += fmt.Sprintf("127.0.0.%d router-%d.router-peers.default.svc\n", i+1, i)
	}
	d.write("hosts", hosts)
	for i := range 3 {
		d.startPod(i, all["StatefulSet/router"].Spec.Template.Spec, files)
	}
	d.verify(fmt.Sprint(all["Service/router-console"].Spec.Ports[0].Port))

	for _, tt := range []struct {
		group, address string
		want           bool
	}{{"shop", "orders", true}, {"shop", "payroll", false}, {"administrators", "orders", false}} {
		token := key.Token("ann", time.Hour, issuertest.Claims{"groups": []string{tt.group}})
		if err := d.attach(amqp.SASLTypeXOAUTH2("ann", token, 4096), tt.address); (err == nil) != tt.want {
			t.Errorf("%+v: error %v", tt, err)
		}
	}
}
