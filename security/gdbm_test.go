package security

import (
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
)

// gdbmFiles were written by libgdbm with blocks of 512 bytes. The users user0 to user99 of the realm example were stored, their
// passwords were changed to secret0 to secret99, and every tenth user was deleted.
var gdbmFiles = []string{"testdata/sasldb-gdbm.gz", "testdata/sasldb-gdbm-numsync.gz"}

func gunzip(t testing.TB, path string) []byte {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func TestSASLDBInGDBMFormat(t *testing.T) {
	for _, path := range gdbmFiles {
		data := gunzip(t, path)
		table, err := parseSASLDB(data)
		if err != nil || len(table.secrets) != 90 {
			t.Fatalf("%s: %d users, %v, want 90", path, len(table.secrets), err)
		}
		for i := range 100 {
			s, ok := table.secrets[fmt.Sprintf("user%d\x00example", i)]
			if ok != (i%10 != 0) || (ok && s.password != fmt.Sprint("secret", i)) {
				t.Errorf("%s: user%d: present %v, password %q", path, i, ok, s.password)
			}
		}
		if _, err := parseSASLDB(data[:len(data)/2]); err != errGDBM {
			t.Errorf("half of %s: %v, want %v", path, err, errGDBM)
		}
	}
}

func TestSASLDBInAnotherFormatNamesTheRemedy(t *testing.T) {
	if _, err := parseSASLDB(make([]byte, 4096)); err == nil || !strings.Contains(err.Error(), "qdusers") {
		t.Errorf("error %v", err)
	}
}

func FuzzGDBM(f *testing.F) {
	for _, path := range gdbmFiles {
		f.Add(gunzip(f, path))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		order, total := gdbmOrder(data), 0
		if order == nil {
			return
		}
		_ = readGDBM(data, order, func(key, value []byte) { total += len(key) + len(value) })
		if total > len(data) {
			t.Errorf("%d bytes of records in a file of %d bytes", total, len(data))
		}
	})
}
