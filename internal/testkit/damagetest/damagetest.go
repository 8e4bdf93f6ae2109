// Package damagetest damages stored files at random, for tests.
package damagetest

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

const pageSize = 4096

// Trials returns the number of trials, which is QDROUTER_DAMAGE or else short, and a generator with the seed QDROUTER_SEED or a new one.
func Trials(t *testing.T, short int) (int, *rand.Rand) {
	t.Helper()
	trials, err := strconv.Atoi(os.Getenv("QDROUTER_DAMAGE"))
	if err != nil {
		trials = short
	}
	seed, err := strconv.ParseUint(os.Getenv("QDROUTER_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64N(1_000_000)
	}
	t.Logf("QDROUTER_SEED=%d", seed)
	return trials, rand.New(rand.NewPCG(seed, 0))
}

// Once inverts one bit of a file below dir, or truncates the file, and describes that. It prefers queues.db, and the starts of pages,
// which hold the structure. It draws one value from source, whatever the files are.
func Once(source *rand.Rand, dir string) (string, error) {
	r := rand.New(rand.NewPCG(source.Uint64(), 0))
	var paths []string
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			paths = append(paths, path)
		}
		return err
	})
	r.Shuffle(len(paths), func(i, j int) { paths[i], paths[j] = paths[j], paths[i] })
	if r.IntN(3) == 0 {
		paths = append([]string{filepath.Join(dir, "queues.db")}, paths...)
	}
	for _, path := range paths {
		data, _ := os.ReadFile(path)
		if used := len(bytes.TrimRight(data, "\x00")); used > 0 {
			return damage(r, path, data[:used])
		}
	}
	return "", errors.Join(err, fmt.Errorf("%s has no file with contents", dir))
}

func damage(r *rand.Rand, path string, data []byte) (string, error) {
	at := r.IntN(len(data))
	if r.IntN(2) == 0 {
		at = min(len(data)-1, at&^(pageSize-1)+r.IntN(1+r.IntN(200)))
	}
	if r.IntN(8) == 0 {
		at = []int{at, at &^ (pageSize - 1)}[r.IntN(2)]
		return fmt.Sprintf("%s truncated to %d bytes", filepath.Base(path), at), os.Truncate(path, int64(at))
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return "", err
	}
	bit := r.IntN(8)
	_, err = f.WriteAt([]byte{data[at] ^ 1<<bit}, int64(at))
	return fmt.Sprintf("bit %d of byte %d of %s inverted", bit, at, filepath.Base(path)), errors.Join(err, f.Close())
}
