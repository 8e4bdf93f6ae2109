// Package apply implements qdmanage apply, which plans a new shared file at a hub, asks the operator, publishes the
// file, and waits until the fleet has it (CFG B51).
package apply

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"qdrouter/config"
	"qdrouter/management/client"
	"qdrouter/tools/report"
)

// ErrFailed says that the file is refused, not confirmed or not in force everywhere. The output has the reason.
var ErrFailed = errors.New("the shared file is not in force")

// ErrInterrupted says that the context has ended during the wait. The hub has the file, and its rollout continues.
var ErrInterrupted = errors.New("the wait for the rollout was interrupted")

// planPatience is the least time that a hub gets for a plan. A large roster takes longer than other requests.
const planPatience = time.Minute

// Options say what to apply, and how.
type Options struct {
	Path   string
	Data   []byte
	Serial int64 // 0 = the hub chooses
	DryRun bool
	// Confirm asks the operator whether to apply the printed plan. It returns an error if it cannot ask.
	Confirm func() (bool, error)
	All     bool // check every site, of which none may be offline
	Timeout time.Duration
	Report  report.Options
	Flush   func() error // writes out what was printed
}

// Run applies a file at the hub whose agent has this address.
func Run(ctx context.Context, open report.Open, address string, o Options, out io.Writer) error {
	if err := config.CheckSendable(filepath.Base(o.Path), o.Data); err != nil {
		return refuse(out, err.Error())
	}
	agent, err := open(ctx, address)
	if err != nil {
		return err
	}
	plan, err := o.propose(ctx, agent, "PLAN-SHARED", nil, out)
	if err != nil {
		return err
	}
	gate := report.Gate{Serial: plan.Number("serial"), Digest: plan.Text("digest"), All: o.All, Timeout: o.Timeout}
	if isNew, _ := plan.Get("isNew"); isNew != true {
		if fmt.Fprintf(out, "No changes: the hub has this file as serial %d.\n", gate.Serial); o.DryRun {
			return nil
		}
		return o.await(ctx, open, address, gate, out)
	}
	absent, err := o.checkHubs(ctx, open, address, plan, out)
	if err != nil {
		return err
	}
	printPlan(plan, newCounter(ctx, agent, absent), out)
	if o.DryRun {
		fmt.Fprintln(out, "Nothing has changed.")
		return nil
	}
	if err := o.Flush(); err != nil {
		return err
	}
	if confirmed, err := o.Confirm(); err != nil || !confirmed {
		if err != nil {
			fmt.Fprintf(out, "error: %v\n", err)
		}
		fmt.Fprintln(out, "Nothing has changed.")
		return ErrFailed
	}
	connected, err := report.ConnectedSites(ctx, open, address, o.Report)
	if err != nil {
		return err
	}
	applied, err := o.propose(ctx, agent, "APPLY-SHARED", client.Map{{Key: "base", Value: plan.Text("base")}}, out)
	if _, isRefusal := errors.AsType[*client.StatusError](err); err != nil && !isRefusal && !errors.Is(err, ErrFailed) {
		fmt.Fprintln(out, "The hub has not answered, and may have applied the file. Run this command again to find out.")
	}
	if err != nil {
		return err
	}
	if gate.Serial = applied.Number("serial"); !o.All {
		gate.Sites = append([]string{}, applied.Texts("affected")...)
	}
	loggedOut := slices.Sorted(slices.Values(applied.Texts("loggedOut")))
	gate.Expected = slices.DeleteFunc(connected, func(id string) bool { _, found := slices.BinarySearch(loggedOut, id); return found })
	for _, site := range applied.Maps("retired") {
		gate.Retired = append(gate.Retired, site.Text("site"))
	}
	fmt.Fprintf(out, "Published as serial %d.\n", gate.Serial)
	return o.await(ctx, open, address, gate, out)
}

func (o *Options) await(ctx context.Context, open report.Open, address string, gate report.Gate, out io.Writer) error {
	if err := o.Flush(); err != nil {
		return err
	}
	err := report.AwaitRollout(ctx, open, address, gate, o.Report, out)
	if err != nil && ctx.Err() != nil {
		return ErrInterrupted
	}
	if errors.Is(err, report.ErrRolloutFailed) {
		return ErrFailed
	}
	return err
}

// propose sends the file, and returns the hub's plan. It prints the errors of a refused file.
func (o *Options) propose(ctx context.Context, agent *client.Agent, operation string, more client.Map, out io.Writer) (client.Map, error) {
	properties := append(client.Map{{Key: "type", Value: "org.amqp.management"}, {Key: "name", Value: "self"},
		{Key: "file", Value: filepath.Base(o.Path)}, {Key: "serial", Value: o.Serial}}, more...)
	reply, err := agent.Invoke(client.WithPatience(ctx, planPatience), operation, properties, o.Data)
	if refusal, ok := errors.AsType[*client.StatusError](err); ok && refusal.Status == client.StatusNotImplemented {
		return nil, fmt.Errorf("the router is not a hub, because its release has no rosters: %w", err)
	}
	if err != nil {
		return nil, err
	}
	plan, _ := reply.(client.Map)
	return plan, refuse(out, plan.Texts("errors")...)
}

// checkHubs refuses a plan that is wrong for another hub, which the planning hub cannot see. It returns the hubs of the
// new text that do not answer. Those do not stop a change, so that one hub suffices to shut out a stolen site.
func (o *Options) checkHubs(ctx context.Context, open report.Open, address string, plan client.Map, out io.Writer) (absent []string, err error) {
	hubs, err := report.SurveyHubs(ctx, open, address, o.Report)
	if err != nil {
		return nil, err
	}
	var faults []string
	for _, id := range plan.Texts("hubs") {
		switch hub, answers := hubs[id]; {
		case !answers:
			absent = append(absent, id)
		case hub.Serial > plan.Number("baseSerial"):
			faults = append(faults, fmt.Sprintf("the hub %s has serial %d, which this hub lacks so far: try again, or apply the file at %[1]s", id, hub.Serial))
		case slices.Contains(plan.Texts("removedKeys"), hub.Key):
			faults = append(faults, fmt.Sprintf("%s: its hubs section lacks the key that %s presents, which is %s: replace that hub's key file first, or remove it from the addresses",
				filepath.Base(o.Path), id, hub.Key))
		}
	}
	if len(faults) == 0 && len(absent) > 0 && plan.Number("baseSerial") == 0 {
		fmt.Fprintf(out, "warning: this hub has no shared file, and cannot reach %s. This file replaces any that they have, with removals that the plan cannot show\n", strings.Join(absent, ", "))
	}
	return absent, refuse(out, faults...)
}

// refuse prints the faults of a file and returns [ErrFailed], unless there are none.
func refuse(out io.Writer, faults ...string) error {
	if len(faults) == 0 {
		return nil
	}
	for _, text := range faults {
		fmt.Fprintf(out, "error: %s\n", text)
	}
	fmt.Fprintln(out, "Nothing has changed.")
	return ErrFailed
}

// printPlan prints the changes, the retirements with the messages that they would delete now, and the warnings.
func printPlan(plan client.Map, messages *counter, out io.Writer) {
	changes, retired := plan.Texts("changes"), plan.Maps("retired")
	for _, line := range changes {
		fmt.Fprintln(out, line)
	}
	for _, site := range retired {
		var deletes []string
		for _, d := range site.Maps("deletes") {
			deletes = append(deletes, d.Text("name")+" with "+messages.describe(d.Text("type"), d.Text("name"), d.Texts("routers")))
		}
		if fmt.Fprintf(out, "RETIRES  %s", site.Text("site")); len(deletes) > 0 {
			fmt.Fprintf(out, ", and DELETES %s", strings.Join(deletes, ", "))
		}
		fmt.Fprintln(out)
	}
	if len(changes)+len(retired) == 0 {
		fmt.Fprintln(out, "The file has another text or serial, but changes nothing at any known router.")
	}
	for _, text := range plan.Texts("warnings") {
		fmt.Fprintf(out, "warning: %s\n", text)
	}
}
