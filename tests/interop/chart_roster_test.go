//go:build interop

package interop

import (
	"encoding/base64"
	"fmt"
	"maps"
	"strings"
	"testing"
)

const hubValues = "{roster: {secretName: router-hubs}, queues: {persistent: true}}"

func TestChartRefusesIneffectiveRosterValues(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"queues: {persistent: false}": "needs queues.persistent",
		"config: x":                   "roster cannot apply",
		"network: {managers: a}":      "need network.secretName",
		`extraConfig: "connector { sslProfile: network-tls }"`:        "need network.secretName",
		`extraConfig: "roster { keyFile: k }"`:                        "both define the roster section",
		"extraPorts: [{name: a, port: 5702}]":                         "cannot have port 5702",
		"extraPorts: [{name: sites, port: 6000}]":                     "or the name sites",
		"roster: {secretName: '', service: {type: LoadBalancer}}":     "need roster.secretName",
		"{roster: null, networkPolicy: {sites: [{podSelector: {}}]}}": "need roster.secretName",
	} {
		if _, err := renderChart(t, hubValues, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", values, err, want)
		}
	}
}

// A public address for the sites leaves the clients' port, which has no login, to the namespace.
func TestChartExposesOnlyThePortForSites(t *testing.T) {
	t.Parallel()
	const clients = "map[5672:[map[podSelector:map[]]] "
	for values, want := range map[string]struct{ peers, service string }{
		"roster: {service: {type: LoadBalancer}}":           {clients + "5702:[] 8080:[]]", "LoadBalancer [{5702}]"},
		"networkPolicy: {sites: [{namespaceSelector: {}}]}": {clients + "5702:[map[namespaceSelector:map[]]] 8080:[]]", "ClusterIP [{5702}]"},
		// A null value is unset, as with --reuse-values.
		"{roster: {service: null}, networkPolicy: {sites: null}}": {clients + "5702:[] 8080:[]]", "ClusterIP [{5702}]"},
		"roster: null": {clients + "8080:[]]", " []"},
	} {
		all, err := renderChart(t, hubValues, values)
		if err != nil {
			t.Fatal(err)
		}
		service := func(name string) string { s := all["Service/"+name].Spec; return fmt.Sprint(s.Type, " ", s.Ports) }
		if peers := peersByPort(all["NetworkPolicy/router"]); peers != want.peers || service("router-0-sites") != want.service || service("router") != "ClusterIP [{5672}]" {
			t.Errorf("%s: peers %s, and the Services %q and %q; want %+v", values, peers, service("router-0-sites"), service("router"), want)
		}
	}
}

// The pods become ready with their first shared file. A site joins through the pods' Services, and its sales arrive.
func TestHubFromTheChart(t *testing.T) {
	for _, tt := range []struct {
		name, values string
		replicas     int
	}{
		{"apply", "{}", 3},
		{"one replica", "{}", 1},
		{"ConfigMap and certificate", "{sharedConfiguration: {configMapName: fleet}, network: {secretName: certificate}}", 3},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			d := newDeployment(t, "router.default.svc")
			_, documented := guideValues(t)
			all, err := renderChart(t, documented, tt.values, fmt.Sprint("replicas: ", tt.replicas))
			d.check(err)
			if _, generated := all["Secret/router-network"]; generated {
				t.Error("the chart generates a certificate that no hub uses")
			}

			var hosts string
			var addresses []string
			for i := range tt.replicas {
				pod := fmt.Sprint("router-", i)
				service := all["Service/"+pod+"-sites"].Spec
				if selected := service.Selector["statefulset.kubernetes.io/pod-name"]; selected != pod {
					t.Fatalf("the Service %s-sites selects the pod %q", pod, selected)
				}
				hosts += fmt.Sprintf("127.0.0.%d %s.router-peers.default.svc %[2]s-sites\n", i+1, pod)
				addresses = append(addresses, d.withFreePorts(fmt.Sprintf("%s=%[1]s-sites:%d", pod, service.Ports[0].Port)))
			}
			d.write("ca.crt", "") // the probes use no TLS
			d.write("hosts", hosts)
			key := strings.TrimSpace(d.run("qdrouterd --new-key hubs.key 2>/dev/null"))
			text := fmt.Sprintf("hubs { key: %s; addresses: %s }\n", key, strings.Join(addresses, ", ")) +
				"siteGroup { name: shops; sends: sales }\nqueue { name: sales; routers: hubs }\n" +
				"queue { name: ${router}.sales; forwardTo: sales; routers: shops }\n" +
				d.run(d.withFreePorts("qdrouterd --join router-0-sites:5702 --id shop1 --group shops --port 5600 -c shop1.conf")+" --hub-key "+key+" 2>/dev/null")
			d.write("network.conf", text)
			d.start("env STATE_DIRECTORY=$PWD/shop1 qdrouterd -c shop1.conf")

			files := map[string]map[string]string{
				"router": all["ConfigMap/router"].Data, "router-hubs": {"hubs.key": d.read("hubs.key")},
				"fleet": {"network.conf": "version { serial: 1 }\n" + text}, "certificate": generatedCertificate(d),
			}
			for i := range tt.replicas {
				d.startPod(i, all["StatefulSet/router"].Spec.Template.Spec, files)
			}
			request := d.browser()
			probe := func(path, want string) {
				for n := 1; n <= tt.replicas; n++ {
					d.await(want, func() string { return request("GET", fmt.Sprintf("http://127.0.0.%d:8080/%s", n, path), "") })
				}
			}
			probe("healthz", "^200") // or Kubernetes would restart a pod that waits for the file
			if mountedConfigMaps(all)["/etc/qdrouter/shared"] == "" {
				probe("readyz", "(?s)^503 .*waiting for the shared file")
				d.run(d.withFreePorts("qdmanage -b 127.0.0.1:5673 apply network.conf --yes --all"))
			}
			probe("readyz", "^200")
			sale := "qdmanage -b 127.0.0.1:5600 --timeout 30 send shop1.sales tea &>/dev/null; qdmanage -b 127.0.0.1:5672 --timeout 30 receive sales 2>/dev/null"
			if got := d.run(d.withFreePorts(sale)); got != "tea\n" {
				t.Errorf("the hub has received %q, want tea", got)
			}
		})
	}
}

// generatedCertificate returns the files of the Secret that the chart generates for routers that are not hubs.
func generatedCertificate(d *deployment) map[string]string {
	all, err := renderChart(d.t, "replicas: 3")
	d.check(err)
	return d.secretFiles(all["Secret/router-network"])
}

// secretFiles returns the decoded files of a Secret.
func (d *deployment) secretFiles(secret manifest) map[string]string {
	files := maps.Clone(secret.Data)
	for name, encoded := range files {
		text, err := base64.StdEncoding.DecodeString(encoded)
		d.check(err)
		files[name] = string(text)
	}
	return files
}
