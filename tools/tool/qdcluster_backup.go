package tool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"qdrouter/config"
	"qdrouter/internal/backupfile"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
)

// checkBackupFlags refuses the options that a backup would ignore, and --broker without a backup.
func checkBackupFlags(flags *pflag.FlagSet, args []string) (err error) {
	if !flags.Changed("backup") {
		if flags.Changed("broker") {
			return cli.UsageError("--broker needs --backup")
		}
		return nil
	}
	if path, _ := flags.GetString("backup"); path == "" || path == "-" || slices.Contains(args, "store") {
		return cli.UsageError("--backup needs the name of a file and a running router: qdcluster HOST --backup FILE")
	}
	if flags.Changed("del-connection") {
		return cli.UsageError("in qdcluster, -d disconnects a client, and does not select an edge router. " +
			"To back up a router, connect to that router: qdcluster HOST --backup FILE")
	}
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed && !slices.Contains([]string{"backup", "broker", "force", "numeric"}, f.Name) {
			err = cli.UsageError("--backup cannot be combined with --" + f.Name)
		}
	})
	return err
}

// backup implements "qdcluster --backup".
func (t *clusterTool) backup(ctx context.Context, path, name string) error {
	name, err := t.chooseBroker(ctx, name)
	if err != nil {
		return err
	}
	var header backupfile.Header
	var summary backupfile.Summary
	err = backupfile.Save(path, t.force, func(file io.Writer) error {
		stream := &backupStream{ctx: ctx, agent: t.agent, broker: name}
		if err := stream.start(); err != nil {
			return err
		}
		defer stream.cancel()
		p := &progress{streams: t.streams}
		defer p.end()
		header, summary, err = backupfile.Read(io.TeeReader(stream, io.MultiWriter(file, p)),
			backupfile.Visitor{Header: func(h backupfile.Header) { p.total = h.EstimatedSize }})
		return err
	})
	if errors.Is(err, fs.ErrExist) {
		return client.Failf("BackupError", "%s exists already: choose another name, or replace it with --force", path)
	} else if err != nil {
		return fmt.Errorf("no backup was written: %w", err)
	}
	fmt.Fprintf(t.streams.Out, "The backup is complete: %s\n%s", path, backupfile.Describe(header, summary))
	fmt.Fprintln(t.streams.Out, "It does not contain the configuration, or queues and messages that are only in memory.")
	if summary.Damaged > 0 {
		fmt.Fprintln(t.streams.Out, "The broker's store has damaged records. Their messages cannot be restored.")
		return cli.ErrDataLost
	}
	return nil
}

// chooseBroker checks the name of a broker, or finds the only one that has a store.
func (t *clusterTool) chooseBroker(ctx context.Context, name string) (string, error) {
	table, err := t.agent.Query(ctx, config.LongName("broker"), []string{"name", "dataDir"}, 0)
	if err != nil {
		return "", err
	}
	var stored []string
	for row := range table.All() {
		if dir, _ := row[1].(string); dir != "" {
			stored = append(stored, fmt.Sprint(row[0]))
		}
	}
	switch {
	case slices.Contains(stored, name):
		return name, nil
	case len(stored) == 0:
		return "", client.Failf("BackupError", "The router has no broker with a store; queues in memory cannot be backed up")
	case name != "":
		return "", client.Failf("BackupError", "The router has no broker %s with a store; it has %s", name, strings.Join(stored, ", "))
	case len(stored) > 1:
		return "", client.Failf("BackupError", "The router has several brokers: choose one of %s with --broker", strings.Join(stored, ", "))
	}
	return stored[0], nil
}

// A backupStream reads a backup from a router.
type backupStream struct {
	ctx    context.Context
	agent  *client.Agent
	broker string
	id     string
	unread string
	done   bool
}

func (s *backupStream) invoke(ctx context.Context, op string) (client.Map, error) {
	properties := client.Map{{Key: "type", Value: config.LongName("broker")}, {Key: "identity", Value: "broker/" + s.broker}}
	if s.id != "" {
		properties = properties.With("backupId", s.id)
	}
	body, err := s.agent.Invoke(ctx, op, properties, nil)
	reply, _ := body.(client.Map)
	return reply, err
}

func (s *backupStream) start() error {
	reply, err := s.invoke(s.ctx, "BACKUP")
	s.id = reply.Text("backupId")
	return err
}

// backupRetry is the pause after a reply without data. It leaves the agent free for other clients.
const backupRetry = 20 * time.Millisecond

func (s *backupStream) Read(b []byte) (int, error) {
	for s.unread == "" {
		if s.done {
			return 0, io.EOF
		}
		reply, err := s.invoke(s.ctx, "BACKUP-READ")
		if err != nil {
			s.done = errors.As(err, new(*client.StatusError)) // the router has ended the backup
			return 0, err
		}
		done, _ := reply.Get("done")
		s.unread, s.done = reply.Text("data"), done == true
		if s.unread == "" && !s.done {
			time.Sleep(backupRetry)
		}
	}
	n := copy(b, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}

// cancel ends an unfinished backup at the router. If the request fails, the router ends it after a timeout.
func (s *backupStream) cancel() {
	if !s.done {
		ctx, stop := context.WithTimeout(context.WithoutCancel(s.ctx), time.Second)
		defer stop()
		s.invoke(ctx, "BACKUP-CANCEL")
	}
}

// A progress counts the bytes of a backup and reports them on standard error: in place on a terminal, otherwise line by line.
type progress struct {
	streams     cli.Streams
	done, total int64
	next        time.Time
}

func (p *progress) Write(b []byte) (int, error) {
	p.done += int64(len(b))
	if now := time.Now(); p.total > 0 && now.After(p.next) {
		total, interval := max(p.total, p.done), 5*time.Second
		if p.streams.Terminal {
			interval = 200 * time.Millisecond
		}
		p.show(fmt.Sprintf("Received %.1f of about %.1f MiB (%d%%)", float64(p.done)/(1<<20), float64(total)/(1<<20), 100*p.done/total), false)
		p.next = now.Add(interval)
	}
	return len(b), nil
}

func (p *progress) end() {
	if p.done > 0 {
		p.show(fmt.Sprintf("Received %.1f MiB", float64(p.done)/(1<<20)), true)
	}
}

func (p *progress) show(line string, last bool) {
	if p.streams.Terminal {
		line = "\r" + line + "\x1b[K"
	}
	if last || !p.streams.Terminal {
		line += "\n"
	}
	io.WriteString(p.streams.Err, line)
}
