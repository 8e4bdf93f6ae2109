package report

import (
	"strings"
	"testing"
)

func TestCSVNeutralizesFormulas(t *testing.T) {
	for cell, want := range map[string]string{
		"=1+2": `"'=1+2"`, "+A1": `"'+A1"`, "-1+2": `"'-1+2"`, "@SUM(A1)": `"'@SUM(A1)"`, " =1": `"' =1"`, "\t=1": `"\t=1"`,
		"-5": `"-5"`, "-1,234.5": `"-1,234.5"`, "-": `"-"`, "a=b": `"a=b"`,
	} {
		table := table{title: "T", heads: []string{"h"}}
		table.add(cell)
		var out strings.Builder
		if table.writeCSV(&out); out.String() != "T\n\"h\"\n"+want+"\n" {
			t.Errorf("%q is written as %q, want %s", cell, out.String(), want)
		}
	}
	p := routerView{opts: Options{CSV: true}}
	if got, want := p.safeLine(`id=a,=1+2,"=3",-4`), `id=a,'=1+2,'"=3",-4`; got != want {
		t.Errorf("a log line is written as %s, want %s", got, want)
	}
}

func TestTablesEscapeInvisibleCharacters(t *testing.T) {
	table := table{title: "T", heads: []string{"h"}}
	table.add("abc\u202edef\u200b\u3164注")
	var out strings.Builder
	if table.writeText(&out); !strings.HasSuffix(out.String(), `  abc\u202edef\u200b\u3164注`+"\n") {
		t.Errorf("got %q", out.String())
	}
}

func TestLongCellWidensOnlyItsRow(t *testing.T) {
	long := strings.Repeat("x", 300)
	for compact, padding := range map[bool]int{true: 2, false: 297} {
		table := table{title: "T", heads: []string{"name", "n"}, compact: compact}
		table.add("short", "1")
		table.add(long, "2")
		var out strings.Builder
		table.writeText(&out)
		if want := "\n  short" + strings.Repeat(" ", padding) + "1\n  " + long + "  2\n"; !strings.HasSuffix(out.String(), want) {
			t.Errorf("compact=%v: got\n%s", compact, out.String())
		}
	}
}
