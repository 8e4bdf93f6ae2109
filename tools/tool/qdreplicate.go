package tool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/config"
	"qdrouter/internal/base/safetext"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
	"qdrouter/tools/manage"
	"qdrouter/tools/report"
)

// Qdreplicate returns the command that shows the replicas of queues between sites, and promotes them.
func Qdreplicate(version string) *cli.Command {
	var connection cli.Connection
	flags := cli.NewFlags()
	promote := flags.String("promote", "", "make the replica `NAME` live, or all replicas of the bridge of that name, and wait until clients can use them")
	resume := flags.String("resume", "", "restart the `BRIDGE` that has stopped at a gap, and wait until its replicas are resynced")
	force := flags.BoolP("force", "f", false, "promote immediately, without a handover from the other site, even if replicas are incomplete or stale")
	wait := cli.Seconds(30)
	flags.Var(&wait, "wait", "fail when --promote or --resume makes no progress for `SECS` seconds (default 30)")
	connection.TargetFlags(flags)
	options := connection.Flags()
	return &cli.Command{
		Name:      "qdreplicate [router-addr]",
		Intro:     routerAddressHelp,
		Version:   version,
		Arguments: true,
		Values:    connection.Values(),
		Groups:    []cli.Group{{Flags: flags}, {Title: "Connection Options", Intro: cli.ConnectionHelp, Flags: options}},
		Run: func(ctx context.Context, args []string, s cli.Streams) error {
			connection.Warnings = s.Err
			if *promote != "" && *resume != "" {
				return cli.UsageError("--promote cannot be combined with --resume")
			}
			conn, address, err := dialRouter(ctx, &connection, options, args)
			if err != nil {
				return err
			}
			defer conn.Close()
			if *promote == "" && *resume == "" {
				i := slices.IndexFunc(report.Reports, func(r report.Report) bool { return r.Name == "replication" })
				return report.Reports[i].Run(ctx, conn.Open, address, report.Options{Now: time.Now, Bus: connection.Bus(), Login: connection.Login()}, s.Out)
			}
			agent, err := conn.Open(ctx, address)
			if err != nil {
				return err
			}
			site := &replicaSite{agent, &connection, s, wait.Duration()}
			if *resume != "" {
				return manage.WithRedirect(ctx, agent, site.resume(ctx, *resume))
			}
			return manage.WithRedirect(ctx, agent, site.promote(ctx, *promote, *force))
		},
	}
}

// entityProperties returns the request properties that select an entity by type and name.
func entityProperties(entityType, name string) client.Map {
	return client.Map{{Key: "type", Value: config.LongName(entityType)}, {Key: "name", Value: name}}
}

// A replicaSite is the router that hosts the bridges and their replicas.
type replicaSite struct {
	agent        *client.Agent
	connection   *cli.Connection
	streams      cli.Streams
	stallTimeout time.Duration // the longest wait without progress
}

// An entityRow holds an entity's attributes as text. Null attributes are absent.
type entityRow map[string]string

// query returns attributes of all entities of a type, or all their attributes if none is named.
func (s *replicaSite) query(ctx context.Context, entityType string, attributes ...string) (rows []entityRow, err error) {
	table, err := s.agent.Query(ctx, config.LongName(entityType), attributes, 0)
	if err != nil {
		return nil, err
	}
	for values := range table.All() {
		row := entityRow{}
		for i, v := range values {
			if v != nil {
				row[table.Names[i]] = fmt.Sprint(v)
			}
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// findBridge returns the bridge of that name, or nil.
func (s *replicaSite) findBridge(ctx context.Context, name string) (entityRow, error) {
	rows, err := s.query(ctx, "replicationBridge")
	if i := slices.IndexFunc(rows, func(b entityRow) bool { return b["name"] == name }); i >= 0 {
		return rows[i], nil
	}
	return nil, err
}

func (s *replicaSite) printStatus(name, text string) error {
	if _, err := fmt.Fprintf(s.streams.Out, "%s: %s\n", name, text); err != nil {
		return err
	}
	return s.streams.Flush()
}

// awaitProgress calls poll until it returns an empty status or an error. It prints the status when it changes, at most once a
// second. A status that stays the same for longer than the stall timeout is returned as stuck.
func (s *replicaSite) awaitProgress(ctx context.Context, name string, poll func() (status string, err error)) (stuck string, err error) {
	const interval = 200 * time.Millisecond
	last, shown, changed, printed := "", "", time.Now(), time.Now()
	for {
		status, err := poll()
		if status == "" || err != nil {
			return "", err
		}
		if status != last {
			last, changed = status, time.Now()
		} else if time.Since(changed) > s.stallTimeout {
			return status, nil
		}
		if status != shown && time.Since(printed) >= time.Second {
			shown, printed = status, time.Now()
			if err := s.printStatus(name, status); err != nil {
				return "", err
			}
		}
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-time.After(interval):
		}
	}
}

// promote promotes a bridge's replicas or one queue, and returns when clients can use them.
func (s *replicaSite) promote(ctx context.Context, name string, force bool) error {
	bridge, err := s.findBridge(ctx, name)
	if err != nil {
		return err
	}
	entityType, selected := "queue", func(q entityRow) bool { return q["name"] == name }
	if bridge != nil {
		entityType = "replicationBridge"
		selected = func(q entityRow) bool { return q["broker"] == bridge["broker"] && q["replicationBridge"] == name }
	}
	answer, err := s.agent.Invoke(ctx, "PROMOTE", append(entityProperties(entityType, name), client.Entry{Key: "force", Value: force}), nil)
	if err != nil {
		return err
	}
	if m, _ := answer.(client.Map); m.Text("state") == "begun" {
		if err := s.printStatus(name, "the other site is handing over; waiting for its last messages"); err != nil {
			return err
		}
		stuck, err := s.awaitProgress(ctx, name, func() (string, error) { return s.handoverStatus(ctx, selected) })
		if stuck != "" {
			err = fmt.Errorf("the other site has not answered for %v (%s). %s", s.stallTimeout, stuck, forceHint)
		}
		if err != nil {
			return fmt.Errorf("%s is not promoted: %w", name, err)
		}
	}
	return s.printStatus(name, "clients may use it now")
}

const forceHint = "The promotion stays pending, and completes if that site answers. If the site is lost, repeat the command with --force"

// handoverStatus describes the selected queues that are not live yet, and returns "" if there are none.
func (s *replicaSite) handoverStatus(ctx context.Context, selected func(entityRow) bool) (string, error) {
	queues, err := s.query(ctx, "queue", "name", "broker", "site", "msgDepth", "replicaState", "replicationBridge")
	if err != nil {
		return "", err
	}
	if queues = slices.DeleteFunc(queues, func(q entityRow) bool { return !selected(q) }); len(queues) == 0 {
		return "", errors.New("the router no longer has the replicas; if its cluster has changed leader, repeat the command there")
	}
	var waiting []string
	for _, q := range queues {
		if q["replicaState"] == "stale" {
			return "", fmt.Errorf("the other site no longer replicates %s: --force promotes the replica as it is", q["name"])
		}
		if q["site"] == "copy" || q["site"] == "incomplete" {
			waiting = append(waiting, fmt.Sprintf("%s (%s messages)", q["name"], q["msgDepth"]))
		}
	}
	const mostNamed = 5
	switch n := len(waiting); {
	case n == 0:
		return "", nil
	case n > mostNamed:
		waiting = append(waiting[:mostNamed], fmt.Sprintf("%d more", n-mostNamed))
	}
	return "waiting for the handover of " + strings.Join(waiting, ", "), nil
}

// resume restarts a bridge, and returns when it has resynced.
func (s *replicaSite) resume(ctx context.Context, name string) error {
	if _, err := s.agent.Invoke(ctx, "RESUME", entityProperties("replicationBridge", name), nil); err != nil {
		return err
	}
	stuck, err := s.awaitProgress(ctx, name, func() (string, error) {
		b, err := s.findBridge(ctx, name)
		switch {
		case err != nil:
			return "", err
		case b == nil:
			return "", errors.New("the router no longer has the bridge")
		case b["state"] == "gap":
			return "", fmt.Errorf("the bridge has stopped again: %s", b["reason"])
		case b["state"] != "running":
			return "the bridge is " + bridgeStatus(b), nil
		case b["syncing"] == "true":
			return fmt.Sprintf("resyncing; %s events applied", b["eventsApplied"]), nil
		}
		return "", nil
	})
	if stuck != "" {
		force := safetext.NewCommand("qdreplicate").Option("--promote", name).Words("--force")
		if router := cmp.Or(s.connection.Router, s.connection.EdgeRouter); router != "" {
			force = force.At(router, s.connection.Router == "")
		}
		err = fmt.Errorf("no progress for %v (%s). The bridge keeps trying. If the other site is lost, run %s", s.stallTimeout, stuck,
			report.Connected(force, s.connection.Bus(), s.connection.Login()))
	}
	if err != nil {
		return fmt.Errorf("%s is not resynced: %w", name, err)
	}
	return s.printStatus(name, "resynced")
}

func bridgeStatus(b entityRow) string {
	if b["reason"] == "" {
		return b["state"]
	}
	return b["state"] + ": " + b["reason"]
}
