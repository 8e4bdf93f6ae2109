package broker_test

import (
	"bytes"
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/cluster"
	"qdrouter/security/certs/testca"
)

// TestClusterUnderRandomFaults is a checker in the manner of Jepsen, for as long as QDROUTER_CHECK says ("make check"). Three
// routers that have a queue together, and a fourth one, are processes with network namespaces, disks and clocks of their own.
// They are killed, ended, stopped, cut off from each other in one direction or both, their disks are filled and their clocks are set,
// and they are removed and added, by a random schedule that QDROUTER_SEED repeats, while clients write down what they were told.
// It needs no rights but those that Linux gives in a user namespace.
func TestClusterUnderRandomFaults(t *testing.T) {
	length, err := time.ParseDuration(os.Getenv("QDROUTER_CHECK"))
	if err != nil {
		t.Skip("QDROUTER_CHECK does not say how long")
	}
	check(t, func(s *site, l *ledger) {
		for end := time.Now().Add(length); time.Now().Before(end) && !t.Failed(); {
			var heal []func()
			for range 1 + s.rand.IntN(2) {
				heal = append(heal, s.fault())
			}
			s.lasts(12*time.Second, heal...)
			if s.rand.IntN(3) > 0 { // else the next faults find the cluster as it is
				s.goesOn(l)
			}
		}
	})
}

// The checker's network is divided 30 times, and each time a member is killed meanwhile.
func TestPartitionsWithKills(t *testing.T) {
	schedules := scale(0, 30)
	if schedules == 0 {
		t.Skip("TestRandomSchedules is the short form")
	}
	check(t, func(s *site, l *ledger) {
		for range schedules {
			var group [len(s.all)]int
			for group[0] == group[1] && group[1] == group[2] {
				for i := range group {
					group[i] = s.rand.IntN(3)
				}
			}
			mend := s.cut(func(from, to int) bool { return group[from] != group[to] })
			m := s.all[s.rand.IntN(3)]
			s.lasts(2*time.Second, func() { t.Logf("killed: %d", m.n); s.kill(m) })
			s.lasts(time.Second, func() { s.start(m) })
			s.lasts(time.Second, mend)
			s.goesOn(l)
		}
	})
}

// check has clients use a site during a schedule. Afterwards their ledger is to be in order, and the stores of all members equal.
func check(t *testing.T, schedule func(*site, *ledger)) {
	seed := chosenSeed()
	if os.Getpid() != 1 {
		inNamespaces(t, seed)
		return
	}
	t.Logf("QDROUTER_SEED=%d", seed)
	s := newSite(t, rand.New(rand.NewPCG(seed, 0)))
	l := newLedger()
	l.far = true
	finish := load(t, l, s.attach, 3, 3, 20)
	s.goesOn(l)
	schedule(s, l)
	s.goesOn(l)
	finish()
	t.Logf("%d copies came late", l.late)

	p, backlog := s.attach(amqp.RoleSender), newLedger() // so that there is something to compare
	if p == nil {
		t.Fatal("no sender is taken")
	}
	defer p.nc.Close()
	go produce(p, backlog, 20)
	until(t, "a backlog", func() bool { return backlog.count() > 100 })
	s.whole()
	s.qdcluster(s.all[0], "--all-stop")
	for _, m := range s.all {
		s.kill(m)
		if log, _ := os.ReadFile(m.dir + ".log"); strings.Contains(string(log), "its data is not as it should be") {
			t.Errorf("machine %d had something else than the others", m.n)
		}
	}
	r := cleanAlike(t, s.all[0].dir, s.all[1].dir, s.all[2].dir)
	if t.Logf("the stores:\n%v", r); r.Messages < backlog.count() {
		t.Errorf("%d messages were accepted", backlog.count())
	}
}

// lasts does something after a random time.
func (s *site) lasts(most time.Duration, then ...func()) {
	time.Sleep(time.Duration(s.rand.Int64N(int64(most))))
	for _, f := range then {
		f()
	}
}

// qdcluster returns what the tool says at a machine. It may fail, as all that is tried among faults.
func (s *site) qdcluster(at *machine, args ...string) string {
	ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Second)
	defer cancel()
	tool := filepath.Join(filepath.Dir(os.Getenv("QDROUTER_PROGRAM")), "qdcluster")
	out, _ := exec.CommandContext(ctx, tool, append(args, "--force", at.address())...).CombinedOutput()
	if len(args) > 0 {
		s.t.Logf("qdcluster %v at %d: %s", args, at.n, bytes.TrimSpace(out))
	}
	return string(out)
}

// whole waits until each member says that it leads or follows. One that says to be removed is added.
func (s *site) whole() {
	s.t.Helper()
	for end, ready := time.Now().Add(checkPatience), 0; ready < 3; {
		s.revive()
		ready = 0
		for i, m := range s.all[:3] {
			says := s.qdcluster(m)
			switch own := regexp.MustCompile(fmt.Sprintf(`ID=m%d \S+ STATUS=(\S+)|$`, m.n)).FindStringSubmatch(says)[1]; {
			case own == cluster.Active || own == cluster.Ready:
				ready++
			case time.Now().After(end):
				s.t.Fatalf("without a fault for %v, machine %d says\n%s%s", checkPatience, m.n, says, s.last(m))
			case own == cluster.Removed:
				s.qdcluster(s.all[(i+1+rand.IntN(2))%3], "--add", fmt.Sprint("m", m.n))
				s.sh("rm -rf " + m.dir + "/_cluster.bak.*") // its disk is small
			default:
				time.Sleep(100 * time.Millisecond)
			}
		}
	}
}

// chosenSeed is QDROUTER_SEED, or any.
func chosenSeed() uint64 {
	seed, err := strconv.ParseUint(os.Getenv("QDROUTER_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64N(1_000_000)
	}
	return seed
}

// inNamespaces runs this test again as the first process of namespaces in which it may do what it likes.
func inNamespaces(t *testing.T, seed uint64) {
	program := buildWithClock(t)
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v", "-test.timeout=0")
	cmd.Env = append(os.Environ(), "QDROUTER_PROGRAM="+program, fmt.Sprint("QDROUTER_SEED=", seed), "TMPDIR="+t.TempDir())
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
		Pdeathsig:   syscall.SIGKILL,
	}
	if err := cmd.Run(); err != nil {
		t.Error(err)
	}
}

// buildWithClock builds qdcluster, and qdrouterd with a clock that can be set: it is ahead by the seconds that the file $QDROUTER_CLOCK has.
func buildWithClock(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	goroot, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	clock := filepath.Join(strings.TrimSpace(string(goroot)), "src/time/time.go")
	text, err := os.ReadFile(clock)
	if err != nil {
		t.Fatal(err)
	}
	const now = "	sec, nsec, mono := runtimeNow()\n"
	if !strings.Contains(string(text), now) {
		t.Fatal("Go's time.Now has changed")
	}
	files := map[string]string{
		clock: strings.Replace(string(text), now, now+"	sec += Ahead\n", 1) + "\nvar Ahead int64\n",
		filepath.Join(root, "cmd/qdrouterd/clock.go"): `package main

import (
	"fmt"
	"os"
	"time"
)

func init() {
	go func() {
		for ; ; time.Sleep(50 * time.Millisecond) {
			data, _ := os.ReadFile(os.Getenv("QDROUTER_CLOCK"))
			var ahead int64
			if _, err := fmt.Sscan(string(data), &ahead); err == nil {
				time.Ahead = ahead
			}
		}
	}()
}
`}
	replace := map[string]string{}
	for path, text := range files {
		replace[path] = filepath.Join(dir, filepath.Base(path))
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o600); err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, "qdrouterd")
	build := exec.Command("go", "build", "-overlay", filepath.Join(dir, "overlay.json"), "-o", dir, "./cmd/qdrouterd", "./cmd/qdcluster")
	build.Dir = root
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return program
}

// A site is four machines on one network: 1 to 3 have the queue together, 4 has clients only.
type site struct {
	t    *testing.T
	rand *rand.Rand
	dir  string
	all  [4]*machine
}

type machine struct {
	n       int
	dir     string // its disk
	process *exec.Cmd
	ended   chan struct{} // when the process has
	logged  int64         // octets of its log that are from earlier processes
}

func (m *machine) address() string { return fmt.Sprint("10.9.0.", m.n) }
func (m *machine) clock() string   { return m.dir + ".clock" }

func newSite(t *testing.T, r *rand.Rand) *site {
	s := &site{t: t, rand: r, dir: t.TempDir()}
	s.sh(`mount --make-rprivate /
		mount -t proc proc /proc
		mkdir -p /run/netns && mount -t tmpfs none /run/netns
		ip link set lo up
		ip link add lan type bridge
		ip address add 10.9.0.100/24 dev lan
		ip link set lan up`)
	const year = 365 * 24 * time.Hour // whatever the clocks say
	valid := x509.Certificate{Subject: pkix.Name{CommonName: "CA"}, NotBefore: time.Now().Add(-year), NotAfter: time.Now().Add(year)}
	ca := testca.Authority(t, valid)
	ca.Write(t, s.dir, "ca")
	for i := range s.all {
		m := &machine{n: i + 1, dir: filepath.Join(s.dir, fmt.Sprint(i+1))}
		s.all[i] = m
		s.sh(fmt.Sprintf(`ip netns add m%[1]d
			ip link add port%[1]d type veth peer name eth0 netns m%[1]d
			ip link set port%[1]d master lan up
			ip -n m%[1]d address add %[2]s/24 dev eth0
			ip -n m%[1]d link set eth0 up
			ip -n m%[1]d link set lo up
			mkdir %[3]s && mount -t tmpfs -o size=2g none %[3]s`, m.n, m.address(), m.dir))
		valid.Subject.CommonName = m.address()
		cert, key := ca.Issue(t, valid).Write(t, s.dir, fmt.Sprint("m", m.n))
		conf := fmt.Sprintf("router {\n mode: interior\n id: m%d\n}\n", m.n) +
			"listener {\n host: 0.0.0.0\n port: 5672\n}\nlistener {\n host: 0.0.0.0\n port: 5671\n role: inter-router\n}\n"
		for _, other := range s.all[:i] {
			conf += fmt.Sprintf("connector {\n host: %s\n port: 5671\n role: inter-router\n}\n", other.address())
		}
		if m.n == 4 {
			conf += "address {\n prefix: q\n waypoint: yes\n}\n"
		} else {
			conf += fmt.Sprintf("sslProfile {\n name: p\n caCertFile: %s/ca.pem\n certFile: %s\n privateKeyFile: %s\n}\n", s.dir, cert, key) +
				fmt.Sprintf("broker {\n name: b1\n dataDir: %s\n}\nqueue {\n name: q\n}\n", m.dir) +
				"brokerCluster {\n name: c1\n sslProfile: p\n members: m1=10.9.0.1:5770, m2=10.9.0.2:5770, m3=10.9.0.3:5770\n}\n"
		}
		if err := os.WriteFile(m.dir+".conf", []byte(conf), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		for _, m := range s.all {
			s.kill(m)
			s.sh("umount " + m.dir)
		}
	})
	for _, m := range s.all {
		s.start(m)
	}
	return s
}

func (s *site) sh(script string) {
	s.t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		s.t.Fatalf("%s\n%v: %s", script, err, out)
	}
}

// start starts a machine's router, unless it runs.
func (s *site) start(m *machine) {
	if m.ended != nil {
		select {
		case <-m.ended:
		default:
			return
		}
	}
	log, err := os.OpenFile(m.dir+".log", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		s.t.Fatal(err)
	}
	defer log.Close()
	if m.logged, err = log.Seek(0, io.SeekEnd); err != nil {
		s.t.Fatal(err)
	}
	m.process = exec.Command("ip", "netns", "exec", fmt.Sprint("m", m.n), os.Getenv("QDROUTER_PROGRAM"), "-c", m.dir+".conf")
	m.process.Env = append(os.Environ(), "QDROUTER_CLOCK="+m.clock())
	m.process.Stdout, m.process.Stderr = log, log
	if err := m.process.Start(); err != nil {
		s.t.Fatal(err)
	}
	m.ended = make(chan struct{})
	go func() {
		m.process.Wait()
		close(m.ended)
	}()
}

func (s *site) kill(m *machine) {
	m.process.Process.Kill()
	<-m.ended
}

// end has a router end as a service manager does.
func (s *site) end(m *machine) {
	m.process.Process.Signal(syscall.SIGTERM)
	m.process.Process.Signal(syscall.SIGCONT)
	select {
	case <-m.ended:
	case <-time.After(checkPatience):
		s.t.Fatalf("machine %d does not end: %s", m.n, s.last(m))
	}
}

// fault does one thing to some machines, and returns what mends it.
func (s *site) fault() (heal func()) {
	order := s.rand.Perm(len(s.all))
	some := order[:1+s.rand.IntN(2)]
	switch s.rand.IntN(9) {
	case 0:
		if s.rand.IntN(4) == 0 {
			some = order // all at once
		}
		s.t.Logf("killed: %v", numbers(some))
		for _, i := range some {
			s.kill(s.all[i])
		}
		return func() {
			for _, i := range some {
				s.start(s.all[i])
			}
		}
	case 1:
		s.t.Logf("stopped: %v", numbers(some))
		for _, i := range some {
			s.all[i].process.Process.Signal(syscall.SIGSTOP)
		}
		return func() {
			for _, i := range some {
				s.all[i].process.Process.Signal(syscall.SIGCONT)
			}
		}
	case 2: // whole machines are cut off from all others
		return s.cut(func(from, to int) bool { return order[0] == from || order[0] == to })
	case 3: // two halves
		half := map[int]bool{order[0]: true, order[1]: true}
		return s.cut(func(from, to int) bool { return half[from] != half[to] })
	case 4: // anything, in one direction
		return s.cut(func(from, to int) bool { return s.rand.IntN(3) == 0 })
	case 5:
		ahead := s.rand.Int64N(60)
		if s.rand.IntN(2) == 0 {
			ahead = s.rand.Int64N(30 * 24 * 3600)
		}
		if s.rand.IntN(2) == 0 {
			ahead = -ahead
		}
		s.t.Logf("clocks of %v set by %ds", numbers(some), ahead)
		for _, i := range some {
			if err := os.WriteFile(s.all[i].clock(), []byte(fmt.Sprint(ahead, "\n")), 0o600); err != nil {
				s.t.Fatal(err)
			}
		}
		return func() {}
	case 6: // an operator is at work
		s.qdcluster(s.all[s.rand.IntN(3)], []string{"--transfer", "--remove"}[s.rand.IntN(2)], fmt.Sprint("m", 1+s.rand.IntN(3)))
		return func() {}
	case 7: // in good order, whatever the others do by then
		m := s.all[order[0]]
		s.lasts(3*time.Second, func() { s.t.Logf("ended: %d", m.n); s.end(m) })
		return func() { s.start(m) }
	default:
		left := max(0, s.rand.IntN(300)-100)
		s.t.Logf("disks of %v full but for %d MiB", numbers(some), left)
		for _, i := range some {
			s.sh(fmt.Sprintf(`free=$(df -m --output=avail %[1]s | tail -1)
				[ $free -le %[2]d ] || fallocate -l $((free - %[2]d))M %[1]s/ballast || : # the rest has just gone`, s.all[i].dir, left))
		}
		return func() {
			for _, i := range some {
				os.Remove(filepath.Join(s.all[i].dir, "ballast"))
			}
		}
	}
}

func numbers(indices []int) (n []int) {
	for _, i := range indices {
		n = append(n, i+1)
	}
	return n
}

// cut has frames between some machines go to a place where nobody is. Each direction is one of its own.
func (s *site) cut(between func(from, to int) bool) (heal func()) {
	script, mend, list := "", "", ""
	for i, from := range s.all {
		for j, to := range s.all {
			if i != j && between(i, j) {
				script += fmt.Sprintf("ip -n m%d neighbor replace %s lladdr 02:00:00:00:00:99 nud permanent dev eth0\n", from.n, to.address())
				mend += fmt.Sprintf("ip -n m%d neighbor delete %s dev eth0 2>&1 || :\n", from.n, to.address())
				list += fmt.Sprintf(" %d>%d", from.n, to.n)
			}
		}
	}
	s.t.Logf("cut:%s", list)
	s.sh(script)
	return func() { s.sh(mend) }
}

// attach has a client connect to any machine.
func (s *site) attach(role amqp.Role) *peer {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
	defer cancel()
	to := s.all[rand.IntN(len(s.all))]
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", to.address()+":5672")
	if err != nil {
		return nil
	}
	return attach(s.t, slow{nc}, role)
}

// slow is a connection on which little is written at once, so that an hour has no more messages than fit into the ledger.
type slow struct{ net.Conn }

func (c slow) Write(b []byte) (int, error) {
	time.Sleep(20 * time.Millisecond)
	return c.Conn.Write(b)
}

const checkPatience = 2 * time.Minute

// goesOn waits until messages come and go again after all faults, and then for all members.
func (s *site) goesOn(l *ledger) {
	s.t.Helper()
	healed, accepted, settled := time.Now(), l.count(), l.done()
	for l.count() < accepted+100 || l.done() < settled+100 {
		s.revive()
		if time.Since(healed) > checkPatience {
			for _, m := range s.all {
				s.t.Logf("machine %d: %s", m.n, s.last(m))
			}
			s.t.Fatalf("%d messages were accepted and %d settled within %v without a fault", l.count()-accepted, l.done()-settled, checkPatience)
		}
		time.Sleep(20 * time.Millisecond)
	}
	s.t.Logf("%d messages accepted, %d to come; it goes on after %v", l.count(), l.open(), time.Since(healed).Round(10*time.Millisecond))
	s.whole()
}

// revive starts machines again that have ended or failed, as an operator would do when their disks have room.
func (s *site) revive() {
	for _, m := range s.all {
		select {
		case <-m.ended:
			s.t.Logf("machine %d has ended by itself: %s", m.n, s.last(m))
			s.start(m)
		default:
			if log, _ := os.ReadFile(m.dir + ".log"); strings.Contains(string(log[m.logged:]), "has left the cluster") {
				s.t.Logf("the member of machine %d has failed: %s", m.n, s.last(m))
				s.kill(m)
				s.start(m)
			}
		}
	}
}

// last is the end of a machine's log.
func (s *site) last(m *machine) string {
	log, err := os.ReadFile(m.dir + ".log")
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(string(log), "\n")
	return strings.Join(lines[max(0, len(lines)-12):], "\n")
}
