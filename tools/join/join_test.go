package join

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"qdrouter/config"
	"qdrouter/security/routerkey"
)

var hubKey = fmt.Sprintf("SHA256:%043d", 1)

func TestJoin(t *testing.T) {
	packaged, err := os.ReadFile("../../packaging/qdrouterd.conf")
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct{ file, keeps, refusal string }{
		"a new file":               {"", "port: 5672", ""},
		"the packaged file":        {string(packaged), "# Where the queues and their messages are stored.\nbroker {", ""},
		"a file from Windows":      {"\ufeffrouter {\r\n  mode: standalone\r\n  workerThreads: 2\r\n}\r\n# mine\r\nlistener { port: 1 }", "workerThreads: 2", ""},
		"the site's earlier file":  {"router { id: shop1; mode: edge } # mine\n", "# mine", ""},
		"another site's disk":      {"router { id: shop2 }\n", "", "belongs to the router shop2"},
		"a hub's file":             {"router { mode: interior }\n", "", "interior router"},
		"a hub's file with an id":  {"router { id: hub1 }\nroster { keyFile: k }\n", "", "name another file with --config"},
		"a site with vhost policy": {"router { id: shop1; mode: edge }\nconnector { host: h; role: edge }\n", "", "remove the connectors"},
		"an invalid file":          {"router { bad: 1 }\n", "", "unknown attribute"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			o := Options{Path: filepath.Join(dir, "qdrouterd.conf"), Hubs: "old:5702", HubKey: hubKey, ID: "shop1", Group: "shops"}
			if c.file != "" && os.WriteFile(o.Path, []byte(c.file), 0o640) != nil {
				t.Fatal("cannot write the file")
			}
			line, err := Site(o, io.Discard)
			text, _ := os.ReadFile(o.Path)
			if files, _ := os.ReadDir(dir); c.refusal != "" {
				if !strings.Contains(fmt.Sprint(err), c.refusal) || string(text) != c.file || len(files) != 1 {
					t.Errorf("error %v and the files %v, want %q and no change", err, files, c.refusal)
				}
				return
			}
			key, _ := routerkey.FingerprintOf(filepath.Join(dir, "shop1.key"))
			if want := "site { name: shop1; key: " + key + "; group: shops }"; err != nil || line != want || !strings.Contains(string(text), c.keeps) {
				t.Fatalf("error %v, line %q and the file\n%s", err, line, text)
			}
			o.Hubs, o.ID = "new:5702", ""
			again, err := Site(o, io.Discard)
			own, loadErr := config.Load(o.Path)
			if err != nil || loadErr != nil || again != line || own.Router().Str("mode") != "edge" || own.Roster().Str("hubs") != "new:5702" {
				t.Errorf("a second join: errors %v and %v, line %q", err, loadErr, again)
			}
		})
	}
}

func TestNewKeyKeepsAnExistingOne(t *testing.T) {
	path := filepath.Join(t.TempDir(), "hubs.key")
	key, err := NewKey(path, io.Discard)
	if info, _ := os.Stat(path); err != nil || info.Mode().Perm()&0o007 != 0 {
		t.Fatalf("error %v, mode %v", err, info.Mode())
	}
	if _, err := NewKey(path, io.Discard); !strings.Contains(fmt.Sprint(err), "is kept; it has the key "+key) {
		t.Errorf("error %v", err)
	}
}
