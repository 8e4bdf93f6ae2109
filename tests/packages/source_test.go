//go:build packages

package packages

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// "make install" in a clone of the last commit installs programs that need nothing from the clone, and "make uninstall" removes them.
func TestInstallFromAClone(t *testing.T) {
	m, dir := localMachine(t), t.TempDir()
	const where = " PREFIX=/opt/qd DESTDIR="
	root := dir + "/staged files"
	m.run(fmt.Sprintf("mkdir -p -m 700 %q", root+"/opt/qd/bin"))
	m.compiling().run(fmt.Sprintf(`git clone -q "file://$PWD" %s/clone; cd %[1]s/clone; make install%s%q; cp -a %[3]q ../copy
make uninstall%[2]s%[3]q; test -z "$(find %[3]q -type f)"; cd ..; rm -rf clone`, dir, where, root))
	prefix := dir + "/copy/opt/qd"
	m.run("cd " + prefix + `; test $(ls bin | wc -l) = 6; test $(stat -c %a bin) = 700
for p in $(ls bin); do test -s share/man/man8/$p.8; test -s share/bash-completion/completions/$p; done`)
	m.run("test -z \"$(grep '^ *dataDir' " + prefix + "/share/qdrouter/qdrouterd.conf)\"") // only the packages create that directory
	checkFirstJob(t, prefix+"/bin", prefix+"/bin", prefix+"/share/qdrouter/qdrouterd.conf")
}

func TestInstallRefusesAnUnexpandedTilde(t *testing.T) {
	out, err := localMachine(t).try("make --dry-run --assume-old=build install 'PREFIX=~/.local'")
	if err == nil || !strings.Contains(out, "Write $HOME instead of ~") {
		t.Errorf("make: %v, want an error about the ~\n%s", err, out)
	}
}

func TestFirstJobFromTheDeb(t *testing.T) {
	dir := t.TempDir()
	localMachine(t).run("dpkg-deb -x dist/*.deb " + dir + "; xargs git ls-files <packaging/manual.txt | xargs -I{} cmp {} " + dir + "/usr/share/doc/qdrouter/{}")
	checkFirstJob(t, dir+"/usr/sbin", dir+"/usr/bin", dir+"/usr/share/qdrouter/qdrouterd.conf")
}

// checkFirstJob runs installed programs in an empty directory: a message passes through a queue, and the console is served.
func checkFirstJob(t *testing.T, sbin, bin, conf string) {
	m := machine{t: t, enter: []string{"env"}, root: t.TempDir()}
	clients, console := freeport.Get(t), freeport.Get(t)
	m.run(fmt.Sprintf("sed 's/ 5672$/ %d/; s/ 5673$/ %d/; s|/var/lib/qdrouterd|data|' %s >router.conf; %s/qdrouterd --check --strict -c router.conf", clients, console, conf, sbin))
	cmd := exec.Command(sbin+"/qdrouterd", "-c", "router.conf")
	cmd.Dir = m.root
	rig.Run(t, cmd)
	m.waitOutput(fmt.Sprint("curl -sL 127.0.0.1:", console), `<div id="app"`)
	qdmanage := fmt.Sprintf("%s/qdmanage -b 127.0.0.1:%d ", bin, clients)
	m.run(qdmanage + "create --type queue --name orders; " + qdmanage + "send orders hello")
	if got := m.run(qdmanage + "receive orders"); got != "hello" {
		t.Errorf("received %q, want hello", got)
	}
}
