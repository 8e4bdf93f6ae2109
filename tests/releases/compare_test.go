//go:build releases

package releases

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"qdrouter/tests/internal/day"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/standard"
)

// On each standard deployment, the applications see nothing worse with today's router than with the last release's.
//
// The deployments run one after another, and beside no other test, because the comparison includes times.
func TestDayIsNoWorseThanWithTheLastRelease(t *testing.T) {
	last, today := releases[0].buildRouter(t), day.Program{Path: rig.Program("qdrouterd")}
	for _, kind := range standard.Kinds {
		t.Run(string(kind), func(t *testing.T) {
			for _, r := range compareDays(t, kind, day.WholeDay, last, today) {
				t.Errorf("worse than with %s: %v", releases[0].version, r)
			}
		})
	}
}

// The comparison is sharp enough to find two regressions that release 0.4.0 had.
func TestDayRevealsKnownRegressions(t *testing.T) {
	if rig.Scale(0, 1) == 0 {
		t.Skip("only QDROUTER_FULL=1 compares two earlier releases")
	}
	before, after := findRelease(t, "0.3.0").buildRouter(t), findRelease(t, "0.4.0").buildRouter(t)
	before.Lacks = []string{"containerId"}
	for kind, want := range map[standard.Kind]string{
		standard.Hubs: "drain of the hubs, .* at the sites: (lost|longest pause)", // a drain cuts off an edge router that has a second uplink
		standard.Pair: "calm, transactions at the routers: failed commits",        // a batch arrives through both routers, and cannot commit
	} {
		t.Run(string(kind), func(t *testing.T) {
			step, _, _ := strings.Cut(want, ",")
			worse := compareDays(t, kind, step, before, after)
			for _, r := range worse {
				t.Log(r)
			}
			isWanted := func(r day.Regression) bool { return regexp.MustCompile(want).MatchString(r.Figure.String()) }
			if !slices.ContainsFunc(worse, isWanted) {
				t.Errorf("the comparison has not found %q", want)
			}
		})
	}
}

// compareDays runs the day with two routers at the same time, so that a busy machine slows both.
func compareDays(t *testing.T, kind standard.Kind, lastStep string, before, after day.Program) []day.Regression {
	days := 0
	return day.Compare(lastStep, func(lastStep string) (day.Result, day.Result) {
		days++
		var results [2]day.Result
		var running sync.WaitGroup
		for i, program := range []day.Program{before, after} {
			running.Go(func() {
				t.Run(fmt.Sprint([]string{"before", "after"}[i], days), func(t *testing.T) {
					results[i] = day.Run(t, kind, program, lastStep)
					t.Log(results[i])
				})
			})
		}
		running.Wait()
		if results[0] == nil || results[1] == nil {
			t.Fatal("a day has not run to its end")
		}
		return results[0], results[1]
	})
}

func findRelease(t *testing.T, version string) release {
	i := slices.IndexFunc(releases, func(r release) bool { return r.version == version })
	if i < 0 {
		t.Fatalf("CHANGELOG.md has no release %s", version)
	}
	return releases[i]
}

// buildRouter builds the release's qdrouterd.
func (r release) buildRouter(t *testing.T) day.Program {
	output(t, r.command(t, "go", "build", "-trimpath", "-buildvcs=false", "-o", "bin/", "./cmd/qdrouterd"))
	return day.Program{Path: filepath.Join(r.dir, "bin", "qdrouterd")}
}
