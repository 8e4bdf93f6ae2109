//go:build packages

package packages

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

const (
	conf    = "/etc/qpid-dispatch/qdrouterd.conf"
	mainPID = "systemctl show --value -p MainPID qdrouterd"
	// Prints the state that an upgrade must preserve.
	kept = "id qdrouterd; for f in " + conf + " /etc/sasl2/qdrouterd.conf; do [ ! -e $f ] || { stat -c '%U %G %a' $f; cat $f; }; done"
)

// checkServing checks that the installed router runs as its own user, and is enabled at boot.
func (m machine) checkServing() {
	m.t.Helper()
	m.waitOutput("systemctl is-active qdrouterd; systemctl is-enabled qdrouterd", "^active\nenabled$")
	m.waitOutput("p=/proc/$("+mainPID+"); stat -c %U $p; readlink $p/exe", "^qdrouterd\n/usr/sbin/qdrouterd$")
	m.run("qdstat --doctor")
}

// checkUpgrade runs a script, after which a new process must be serving with the same configuration and user.
func (m machine) checkUpgrade(script string) {
	m.t.Helper()
	before, pid := m.run(kept), m.run(mainPID)
	m.run(script)
	m.checkServing()
	if after := m.run(kept); after != before || m.run(mainPID) == pid {
		m.t.Errorf("want a new process with the same user and files; before: process %s\n%s\nafter: process %s\n%s", pid, before, m.run(mainPID), after)
	}
}

// A package is installed, used, upgraded and removed. The rpm is handled by Debian's dnf.
func TestLifeOfAPackage(t *testing.T) {
	for _, p := range []struct{ tool, upgrade string }{
		{"apt", "dpkg-deb -R dist/*.deb /tmp/next; sed -i '/^Version:/s/$/.1/' /tmp/next/DEBIAN/control; dpkg-deb -Znone -b /tmp/next; apt install /tmp/next.deb"},
		{"dnf", "dnf reinstall dist/*.rpm"},
	} {
		t.Run(p.tool, func(t *testing.T) {
			m := boot(t)
			if p.tool == "dnf" {
				m.run("tests/packages/testdata/before.sh base")
			}
			m.run(guideCommand(t, p.tool+" install"))
			if p.tool == "apt" {
				m.checkServing() // Debian starts a service when it is installed
			}
			m.run(guideCommand(t, "systemctl enable"))
			m.checkServing()
			m.run(`for p in $(ls dist/bin); do $p --version; ls /usr/share/man/man8/$p.8.gz; . /usr/share/bash-completion/completions/$p; complete -p $p; done`)
			m.waitOutput("curl -sL 127.0.0.1:5673", `<div id="app"`)
			m.waitOutput("cd /; qdmanage receive news & qdmanage send news hello >/dev/null; wait", "^hello$")
			m.waitOutput("curl -s 127.0.0.1:5673/metrics", "process_cpu_seconds_total")
			m.waitOutput("systemd-analyze verify --man=no qdrouterd.service", "^$")
			t.Log(m.run("systemd-analyze security --threshold=19 qdrouterd | tail -1"))

			add := func(sections string) { m.run(fmt.Sprintf("printf %q >>%s; qdrouterd --check", sections, conf)) }
			pid := m.run(mainPID)
			add("address {\n prefix: news\n}\n")
			m.run(guideCommand(t, "systemctl reload"))
			m.waitOutput("qdmanage query --type address; "+mainPID, `(?s)"news".*\n`+pid+"$")

			m.run("echo nonsense >>" + conf + "; if systemctl reload qdrouterd; then exit 1; fi; sed -i '$d' " + conf + "; qdrouterd --reload")

			// The hardened unit can write to the directories that the guide names, and stored messages survive a crash and an
			// upgrade.
			add("queue {\n name: orders\n}\nlog {\n module: DEFAULT\n outputFile: /var/log/qpid-dispatch/log\n}\n")
			m.run("systemctl restart qdrouterd; test -s /var/log/qpid-dispatch/log")
			m.waitOutput(`api=127.0.0.1:5673/console/api; curl -sc /tmp/jar -d {} $api/login; curl -sb /tmp/jar -d '{"address": "orders", "body": "kept", "durable": true}' $api/send`, "accepted")
			m.run("kill -KILL $(" + mainPID + ")")
			m.waitOutput("qdmanage browse --name orders", `"kept"`)
			m.checkUpgrade(p.upgrade)
			m.waitOutput("qdmanage browse --name orders", `"kept"`)

			// A router of a network keeps its state file in the unit's StateDirectory.
			m.run("cp " + conf + " /tmp/conf; printf 'router {\\n mode: interior\\n id: A\\n}\\nqueue {\\n name: q\\n}\\n' >" + conf + "; systemctl restart qdrouterd")
			m.waitOutput("ls /var/lib/qdrouterd", `A-\w+\.directory`)
			m.run("cp /tmp/conf " + conf + "; systemctl restart qdrouterd")

			m.run(p.tool + " remove qdrouter; test ! -e /usr/sbin/qdrouterd; grep news " + conf)
			m.waitOutput("systemctl is-active qdrouterd", "^inactive$")
			if p.tool == "apt" {
				m.checkUpgrade(guideCommand(t, "apt install"))
				m.run("apt purge qdrouter")
				m.waitOutput("find /var/lib/qdrouterd -name '*.directory'", "^$")
				m.waitOutput("find /etc /usr -name '*qdrouter*' -o -name 'qpid*'", "^$")
			}
			m.run(`test -n "$(ls /var/lib/qdrouterd)"`)
		})
	}
}

// Installing over the Qpid Dispatch 1.19 packages removes them. The router runs with their configuration and user.
func TestUpgradeFromDispatch(t *testing.T) {
	for tool, installed := range map[string]string{"apt": "dpkg -l | awk '/^ii/ {print $2}'", "dnf": `rpm -qa --qf '%{name}\n'`} {
		t.Run(tool, func(t *testing.T) {
			m := boot(t)
			m.run("tests/packages/testdata/before.sh " + tool + "; sed -i s/Packaged/Mine/ " + conf + "; systemctl is-active qdrouterd")
			m.checkUpgrade(guideCommand(t, tool+" install"))
			m.waitOutput("qdstat -g", `Router Id +Mine`)
			m.waitOutput(installed+" | grep ^q", "^qdrouter$")
		})
	}
}

// The packages of 0.1.0 and 0.2.0 have versions of the form 0.0.0+COMMITS.HASH.
func TestPackageIsNewerThanEarlierReleases(t *testing.T) {
	localMachine(t).run(`dpkg --compare-versions "$(dpkg-deb -f dist/*.deb Version)" gt 0.0.0+99999.86b279d-1`)
}

func TestLintian(t *testing.T) {
	localMachine(t).run("lintian --allow-root --fail-on error,warning dist/*.deb")
}

// The checksums are correct, and each program's SBOM lists all its modules.
func TestChecksumsAndSBOM(t *testing.T) {
	localMachine(t).run(`cd dist; sha256sum -c SHA256SUMS
for p in $(ls bin); do
    modules=$(go version -m bin/$p | awk '$1 == "dep" {print $2 "@" $3}' | grep .)
    for m in $modules; do grep -qiF "pkg:golang/$m" $p.cdx.json || { echo "$p lacks $m"; exit 1; }; done
done`)
}

// The command in docs/reference/details/performance.md profiles the service.
func TestProfileCommand(t *testing.T) {
	boot(t).run(guideCommand(t, "apt install"))
	m := localMachine(t)
	pid := m.run(fmt.Sprintf("pgrep --ns $(pgrep -x systemd -P $(pgrep -x systemd-nspawn -P %d)) --nslist pid -x qdrouterd", os.Getpid()))
	command := strings.Replace(m.run("grep '^    perf ' docs/reference/details/performance.md"), "$(pgrep qdrouterd)", pid, 1) // other routers may run on this machine
	m.run("cd " + t.TempDir() + "; HOME=$PWD " + command + " >output; test -s perf.data")
}
