package broker_test

import (
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/broker/testdata/simdisk"
)

// The checker's power failures keep what a sync has covered, and can lose everything else.
func TestCheckerPowerFailure(t *testing.T) {
	for _, c := range []struct {
		name, steps string
		want        []string // all possible contents; the first is what remains if all unsynced changes are lost
	}{
		{"no sync", "bb", []string{"aa", "ab", "ba", "bb"}},
		{"a sync has returned", "bb sync wait wait", []string{"bb"}},
		{"a sync is running", "b sync wait", []string{"aa", "ba"}},
		{"a write during a sync", "b sync c wait wait", []string{"ba", "ca"}},
		{"overlapping syncs", "b sync wait c sync wait", []string{"ba", "ca"}},
		{"an append", "aab", []string{"aa", "aa\x00", "aab"}},
		{"a truncation", "truncate b", []string{"aa", "", "\x00", "b"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := simdisk.Disk(t.TempDir())
				if got := afterPowerFailure(t, disk, c.steps, nil); got != c.want[0] {
					t.Errorf("without the unsynced changes, the file has %q, want %q", got, c.want[0])
				}
				seen, partly := map[string]bool{}, rand.New(rand.NewPCG(1, 0))
				for range 40 {
					seen[afterPowerFailure(t, disk, c.steps, partly)] = true
				}
				if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, slices.Sorted(slices.Values(c.want))) {
					t.Errorf("with some of them, the file has %q, want %q", got, c.want)
				}
			})
		})
	}
}

// afterPowerFailure applies steps to a file of the pages "aa", and returns the pages that remain. A sync takes two waits.
func afterPowerFailure(t *testing.T, disk simdisk.Disk, steps string, partly *rand.Rand) (pages string) {
	const pageSize = 4096
	f, err := os.Create(filepath.Join(string(disk), "file"))
	mustSucceed(t, err)
	defer f.Close()
	fd := int(f.Fd())
	mustSucceed(t, disk.SetSyncTime(2*time.Second))
	defer time.Sleep(2 * time.Second)
	for step := range strings.FieldsSeq("aa record " + steps) {
		switch step {
		case "record":
			mustSucceed(t, disk.StartRecording())
		case "sync":
			go disk.Sync(fd)
		case "wait":
			time.Sleep(time.Second)
		case "truncate":
			done := disk.Truncate(fd, 0)
			err = f.Truncate(0)
			done()
		default:
			var data []byte
			for _, letter := range step {
				data = append(data, strings.Repeat(string(letter), pageSize)...)
			}
			done := disk.Write(fd, 0, len(data))
			_, err = f.WriteAt(data, 0)
			done()
		}
		mustSucceed(t, err)
		synctest.Wait()
	}
	_, err = disk.LosePower(partly)
	mustSucceed(t, err)
	data, err := os.ReadFile(f.Name())
	mustSucceed(t, err)
	for page := range slices.Chunk(data, pageSize) {
		pages += string(slices.Compact(page))
	}
	return pages
}
