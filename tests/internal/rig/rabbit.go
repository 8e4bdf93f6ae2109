package rig

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/security/certs/testca"
	"qdrouter/tests/freeport"
)

// rabbitServer is RabbitMQ's own start script. Debian's wrapper in /usr/sbin would switch to the system's rabbitmq user and
// directories.
const rabbitServer = "/usr/lib/rabbitmq/bin/rabbitmq-server"

// rabbitLimit is the time limit for RabbitMQ to start or stop. A start takes ten CPU seconds, and so minutes on a very busy machine.
const rabbitLimit = 5 * time.Minute

// rabbitCookie authenticates erl_call to the server, which listens on 127.0.0.1 only.
const rabbitCookie = "QDROUTERTESTS"

// The only user of a test's RabbitMQ. It may use all names that do not contain "secret".
const (
	RabbitUser     = "tester"
	RabbitPassword = "sEcret-1"
)

// A Rabbit is a running RabbitMQ server: Debian's with the plug-in rabbitmq_amqp1_0, or version 4.
// It keeps all its files in a test directory and
// has its own port mapper (epmd), so it can run beside other instances and the system service.
//
// An attach to "/queue/NAME" declares the queue, as durable if the terminus is durable. If the queue exists with a different
// durability, the session ends. An attach to "/amq/queue/NAME" needs an existing queue, durable or not.
//
// The plug-in of 3.10.8 has no link errors. It ends the session instead: for a receiver on a missing queue (amqp:not-found), a
// coordinator or a dynamic source (amqp:not-implemented), an anonymous target or the outcome modified (amqp:invalid-field), and a
// drain that leaves unused credit (amqp:internal-error). A disposition whose settled field is absent or null drops the connection,
// as does one that arrives while a drain ends the session.
// A sender to a missing queue is attached, and its messages are accepted and lost. The reply to a receiver's attach has no target,
// and a detach never has closed set. Filters are echoed but not applied.
type Rabbit struct {
	dir              string
	server           string // the start script
	port, dist, epmd int
	tlsPort          int
	sharesMapper     bool
	cmd, mapper      *exec.Cmd     // nil while the server is not running
	done             chan struct{} // closed when cmd has exited
	err              error         // the result of cmd.Wait; read it only after done is closed
	log              *os.File
}

// StartRabbit starts RabbitMQ with the given transient queues, and waits until it accepts AMQP 1.0 sessions. All its processes stop
// when the test ends. The test is skipped if RabbitMQ is not installed.
func StartRabbit(t testing.TB, queues ...string) *Rabbit {
	t.Helper()
	NeedRabbit(t)
	return startRabbit(t, rabbitServer, "rabbitmq_amqp1_0", "", rabbitDefinitions(t, queues, false))
}

// Rabbit4MessageSize is the largest message of [StartRabbit4], in bytes.
const Rabbit4MessageSize = 500_000

// StartRabbit4 starts the RabbitMQ 4 that "make interop" installs, with the given quorum queues. It has AMQP 1.0 built in, and accepts
// anonymous clients.
func StartRabbit4(t testing.TB, queues ...string) *Rabbit {
	t.Helper()
	settings := fmt.Sprintf("auth_mechanisms.2 = ANONYMOUS\nanonymous_login_user = %s\nanonymous_login_pass = %s\nmax_message_size = %d\n",
		RabbitUser, RabbitPassword, Rabbit4MessageSize)
	return startRabbit(t, rabbit4Server(t), "", settings, rabbitDefinitions(t, queues, true))
}

func rabbit4Server(t testing.TB) string {
	t.Helper()
	server := filepath.Join(Root(), "bin/rabbitmq4/bin/rabbitmq-server")
	_, err := os.Stat(server)
	need(t, "RabbitMQ 4", err)
	return server
}

// StartRabbit4Cluster starts three nodes of RabbitMQ 4, which all have a replica of the given quorum queues.
func StartRabbit4Cluster(t testing.TB, queues ...string) (nodes []*Rabbit) {
	t.Helper()
	shared := newRabbit(t, rabbit4Server(t), "", "", "")
	shared.startMapper(t)
	for i := range 3 {
		r := newRabbit(t, shared.server, "", "", rabbitDefinitions(t, nil, true))
		r.epmd, r.sharesMapper = shared.epmd, true
		r.Start(t)
		if i > 0 {
			r.eval(t, fmt.Sprintf("rabbit:stop(), ok = rabbit_db_cluster:join('%s', disc), rabbit:start()", nodes[0].node()))
			r.awaitReady(t)
		}
		nodes = append(nodes, r)
	}
	for i, name := range queues {
		nodes[i%3].eval(t, fmt.Sprintf(`{new, Q} = rabbit_amqqueue:declare(%s, true, false, [{<<"x-queue-type">>, longstr, <<"quorum">>}], none, <<"test">>),
			3 = length(maps:get(nodes, amqqueue:get_type_state(Q)))`, rabbitQueue(name)))
	}
	return nodes
}

func startRabbit(t testing.TB, server, plugins, settings, definitions string) *Rabbit {
	t.Helper()
	r := newRabbit(t, server, plugins, settings, definitions)
	r.Start(t)
	return r
}

func newRabbit(t testing.TB, server, plugins, settings, definitions string) *Rabbit {
	t.Helper()
	dir := t.TempDir()
	r := &Rabbit{dir: dir, server: server, port: freeport.Get(t), dist: freeport.Get(t), epmd: freeport.Get(t), tlsPort: freeport.Get(t)}
	ca := testca.New(t, "CA")
	ca.Write(t, dir, "ca")
	certFile, keyFile := ca.For(t, "127.0.0.1").Write(t, dir, "server")
	for name, text := range map[string]string{
		"enabled_plugins":  "[" + plugins + "].\n",
		"env.conf":         "",
		".erlang.cookie":   rabbitCookie,
		"definitions.json": definitions,
		"rabbitmq.conf": fmt.Sprintf(`listeners.tcp.1 = 127.0.0.1:%d
listeners.ssl.1 = 127.0.0.1:%d
ssl_options.certfile = %s
ssl_options.keyfile = %s
auth_mechanisms.1 = PLAIN
load_definitions = %s
log.file = false
log.console = true
log.console.level = warning
disk_free_limit.absolute = 1MB
`, r.port, r.tlsPort, certFile, keyFile, filepath.Join(dir, "definitions.json")) + settings,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o400); err != nil {
			t.Fatal(err)
		}
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	r.log = log
	t.Cleanup(func() {
		r.Stop(t)
		r.log.Close()
		if t.Failed() {
			log, _ := os.ReadFile(r.log.Name())
			t.Logf("log of RabbitMQ (its end):\n%s", log[max(0, len(log)-8192):])
		}
	})
	return r
}

// NeedRabbit skips or fails the test if RabbitMQ is not installed.
func NeedRabbit(t testing.TB) {
	t.Helper()
	_, err := os.Stat(rabbitServer)
	need(t, "rabbitmq-server", err)
}

// rabbitDefinitions returns the vhost, user and queues that the server loads at startup.
func rabbitDefinitions(t testing.TB, queues []string, quorum bool) string {
	t.Helper()
	salt := []byte("salt")
	hash := sha256.Sum256(append(bytes.Clone(salt), RabbitPassword...))
	const allowed = "^(?!.*secret)"
	list, arguments := []any{}, map[string]any{}
	if quorum {
		arguments["x-queue-type"] = "quorum"
	}
	for _, q := range queues {
		list = append(list, map[string]any{"name": q, "vhost": "/", "durable": quorum, "auto_delete": false, "arguments": arguments})
	}
	text, err := json.Marshal(map[string]any{
		"vhosts": []any{map[string]any{"name": "/"}},
		"users": []any{map[string]any{"name": RabbitUser, "tags": "", "hashing_algorithm": "rabbit_password_hashing_sha256",
			"password_hash": base64.StdEncoding.EncodeToString(append(salt, hash[:]...))}},
		"permissions": []any{map[string]any{"user": RabbitUser, "vhost": "/", "configure": ".*", "write": allowed, "read": allowed}},
		"queues":      list,
	})
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// node is the name of the Erlang node.
func (r *Rabbit) node() string { return fmt.Sprintf("rabbit%d@localhost", r.port) }

// environ returns the environment of the server and its tools.
func (r *Rabbit) environ() []string {
	env := []string{
		"PATH=" + filepath.Dir(r.server) + ":" + os.Getenv("PATH"), "LANG=C.UTF-8", "HOME=" + r.dir, // HOME contains the cookie
		"ERL_EPMD_ADDRESS=127.0.0.1", fmt.Sprint("ERL_EPMD_PORT=", r.epmd),
		"RABBITMQ_CONF_ENV_FILE=" + filepath.Join(r.dir, "env.conf"), // not the system's
		"RABBITMQ_NODENAME=" + r.node(),
		fmt.Sprint("RABBITMQ_DIST_PORT=", r.dist),
		"RABBITMQ_MNESIA_BASE=" + filepath.Join(r.dir, "mnesia"),
		"RABBITMQ_LOG_BASE=" + filepath.Join(r.dir, "logs"),
		"RABBITMQ_CONFIG_FILE=" + filepath.Join(r.dir, "rabbitmq.conf"),
		"RABBITMQ_ADVANCED_CONFIG_FILE=" + filepath.Join(r.dir, "advanced.config"),
		"RABBITMQ_ENABLED_PLUGINS_FILE=" + filepath.Join(r.dir, "enabled_plugins"),
		"RABBITMQ_PID_FILE=" + filepath.Join(r.dir, "pid"),
		"RABBITMQ_ALLOW_INPUT=1", // makes the script exec the server instead of forking it
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-noinput +B i +S 1:1 +A 4 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}",
	}
	return env
}

func (r *Rabbit) run(t testing.TB, name string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Env, cmd.Dir = r.environ(), r.dir
	cmd.Stdout, cmd.Stderr = r.log, r.log
	cmd.SysProcAttr = childAttributes(syscall.SIGKILL)
	cmd.SysProcAttr.Setpgid = true
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return cmd
}

func (r *Rabbit) startMapper(t testing.TB) {
	t.Helper()
	r.mapper = r.run(t, "env", "epmd", "-port", strconv.Itoa(r.epmd), "-address", "127.0.0.1")
	waitPort(t, r.epmd)
}

// Start restarts a stopped or killed server on the same ports.
func (r *Rabbit) Start(t testing.TB) {
	t.Helper()
	if !r.sharesMapper {
		r.startMapper(t)
	}
	r.cmd = r.run(t, r.server)
	cmd, done := r.cmd, make(chan struct{})
	r.done = done
	go func() {
		r.err = cmd.Wait()
		close(done)
	}()
	r.awaitReady(t)
}

// waitPort waits until port accepts connections.
func waitPort(t testing.TB, port int) {
	t.Helper()
	for deadline := time.Now().Add(startLimit); ; time.Sleep(10 * time.Millisecond) {
		nc, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
		if err == nil {
			nc.Close()
			return
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

// awaitReady waits until the server accepts AMQP 1.0 sessions.
func (r *Rabbit) awaitReady(t testing.TB) {
	t.Helper()
	for deadline := time.Now().Add(rabbitLimit); ; time.Sleep(50 * time.Millisecond) {
		err := r.probe()
		if err == nil {
			return
		}
		select {
		case <-r.done:
			t.Fatalf("RabbitMQ ended while it started: %v", r.err)
		default:
		}
		if time.Now().After(deadline) {
			t.Fatalf("RabbitMQ does not work after %v: %v", rabbitLimit, err)
		}
	}
}

// probe opens a connection and a session.
func (r *Rabbit) probe() error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	conn, err := amqp.Dial(ctx, "amqp://"+r.Addr(), &amqp.ConnOptions{SASLType: amqp.SASLTypePlain(RabbitUser, RabbitPassword)})
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.NewSession(ctx, nil)
	return err
}

// Stop shuts the server down with SIGTERM. A second call does nothing.
func (r *Rabbit) Stop(t testing.TB) {
	t.Helper()
	r.signalAndWait(t, syscall.SIGTERM)
}

// Kill kills the server with SIGKILL.
func (r *Rabbit) Kill(t testing.TB) {
	t.Helper()
	r.signalAndWait(t, syscall.SIGKILL)
}

func (r *Rabbit) signalAndWait(t testing.TB, sig syscall.Signal) {
	t.Helper()
	if r.cmd != nil {
		r.cmd.Process.Signal(sig)
		select {
		case <-r.done:
		case <-time.After(rabbitLimit):
			t.Errorf("RabbitMQ did not end within %v of %v", rabbitLimit, sig)
			r.cmd.Process.Kill()
			<-r.done
		}
		// Kill any helper processes. The process group belongs to this server alone.
		syscall.Kill(-r.cmd.Process.Pid, syscall.SIGKILL)
		r.cmd = nil
	}
	if r.mapper != nil {
		r.mapper.Process.Kill()
		r.mapper.Wait()
		r.mapper = nil
	}
}

// Addr returns HOST:PORT for AMQP 1.0.
func (r *Rabbit) Addr() string { return fmt.Sprint("127.0.0.1:", r.port) }

// Port returns the port for AMQP 1.0.
func (r *Rabbit) Port() int { return r.port }

// TLSPort returns the port for AMQP 1.0 over TLS.
func (r *Rabbit) TLSPort() int { return r.tlsPort }

// CA returns the path of the CA certificate that signed the server's certificate.
func (r *Rabbit) CA() string { return filepath.Join(r.dir, "ca.pem") }

// URL returns the URL for AMQP 1.0, with user and password.
func (r *Rabbit) URL() string {
	return fmt.Sprintf("amqp://%s:%s@%s", RabbitUser, RabbitPassword, r.Addr())
}

// AddQueue creates a queue on the running server.
func (r *Rabbit) AddQueue(t testing.TB, name string, durable bool) {
	t.Helper()
	r.eval(t, fmt.Sprintf(`rabbit_amqqueue:declare(%s, %t, false, [], none, <<"test">>)`, rabbitQueue(name), durable))
}

// RemoveQueue deletes a queue with its messages.
func (r *Rabbit) RemoveQueue(t testing.TB, name string) {
	t.Helper()
	r.eval(t, fmt.Sprintf(`{ok, Q} = rabbit_amqqueue:lookup(%s), rabbit_amqqueue:delete(Q, false, false, <<"test">>)`, rabbitQueue(name)))
}

// Depth returns the number of messages in a queue, including unsettled ones, or -1 if the queue does not exist.
func (r *Rabbit) Depth(t testing.TB, name string) int {
	t.Helper()
	answer := r.eval(t, fmt.Sprintf(`case rabbit_amqqueue:lookup(%s) of
		{ok, Q} -> [{messages, N}] = rabbit_amqqueue:info(Q, [messages]), N;
		_ -> -1 end`, rabbitQueue(name)))
	n, err := strconv.Atoi(answer)
	if err != nil {
		t.Fatalf("depth of %q: %s", name, answer)
	}
	return n
}

func rabbitQueue(name string) string {
	return fmt.Sprintf(`rabbit_misc:r(<<"/">>, queue, <<%q>>)`, name)
}

// eval evaluates Erlang code on the server and returns the result. It takes milliseconds, whereas rabbitmqctl takes seconds.
func (r *Rabbit) eval(t testing.TB, code string) string {
	t.Helper()
	cmd := exec.Command("erl_call", "-address", fmt.Sprint("127.0.0.1:", r.dist), "-c", rabbitCookie, "-timeout", "60", "-r", "-e")
	cmd.Env = r.environ()
	cmd.Stdin = strings.NewReader(code + ".\n")
	out, err := cmd.CombinedOutput()
	text := strings.TrimSpace(string(out))
	result, ok := strings.CutPrefix(text, "{ok, ")
	if err != nil || !ok {
		t.Fatalf("RabbitMQ: %s: %v %s", code, err, text)
	}
	return strings.TrimSuffix(result, "}")
}

// Dir returns the directory that contains all of the server's files.
func (r *Rabbit) Dir() string { return r.dir }
