package report

import (
	"bytes"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"qdrouter/internal/base/safetext"
)

// A table is a title, headings and rows. A row may have fewer cells than there are headings.
//
// All cells are concatenated in one byte slice. A table may have hundreds of thousands of cells, mostly of one or two bytes, and a
// string for each would take ten times the memory.
type table struct {
	title   string
	heads   []string
	compact bool // see Options.Compact

	text   []byte
	ends   []uint32 // end offset in text of each cell
	rows   []span   // in display order
	widths []int    // width in runes of the longest cell of each column
}

// A span is the range of a row's cells in table.ends.
type span struct{ first, after uint32 }

// grow reserves capacity for that many full rows.
func (t *table) grow(rows int) {
	const usual = 5 // typical bytes per cell
	cells := rows * len(t.heads)
	t.rows = slices.Grow(t.rows, rows)
	t.ends = slices.Grow(t.ends, cells)
	t.text = slices.Grow(t.text, usual*cells)
}

// add appends a row.
func (t *table) add(cells ...string) {
	first := uint32(len(t.ends))
	for i, cell := range cells {
		if i == len(t.widths) {
			t.widths = append(t.widths, 0)
		}
		cell = escapeInvisible(cell)
		t.widths[i] = max(t.widths[i], utf8.RuneCountInString(cell))
		t.text = append(t.text, cell...)
		t.ends = append(t.ends, uint32(len(t.text)))
	}
	t.rows = append(t.rows, span{first, uint32(len(t.ends))})
}

// escapeInvisible escapes control and format characters as in a quoted string. Clients choose their names, and must not be able to
// control the terminal, reorder a line or forge rows. It does not change a [safetext.Command] in the text.
func escapeInvisible(text string) string {
	if utf8.ValidString(text) && !strings.ContainsFunc(text, safetext.Invisible) {
		return text
	}
	return safetext.Escape(layoutEscapes.Replace(text))
}

var layoutEscapes = strings.NewReplacer("\n", `\n`, "\r", `\r`, "\t", `\t`)

// cell returns the text of a row in a column, or nil if the row is too short.
func (t *table) cell(r span, column int) []byte {
	i := r.first + uint32(column)
	switch {
	case i >= r.after:
		return nil
	case i == 0:
		return t.text[:t.ends[0]]
	}
	return t.text[t.ends[i-1]:t.ends[i]]
}

// sort sorts the rows by a column. The sort is stable.
func (t *table) sort(column int) {
	slices.SortStableFunc(t.rows, func(a, b span) int { return bytes.Compare(t.cell(a, column), t.cell(b, column)) })
}

// sortByIndex sorts the rows with compare, which receives the indexes that two rows had before the sort.
func (t *table) sortByIndex(compare func(a, b int) int) {
	places := make([]int, len(t.rows))
	for i := range places {
		places[i] = i
	}
	slices.SortStableFunc(places, compare)
	rows := make([]span, len(t.rows))
	for i, place := range places {
		rows[i] = t.rows[place]
	}
	t.rows = rows
}

// maxCompactWidth is the length of the longest cell that widens its column in a compact table. A link name made of
// two UUIDs fits.
const maxCompactWidth = 80

// width returns the width of a column's cells. A cell that is too long for a compact table shifts only its own row.
func (t *table) width(column int) int {
	if !t.compact || t.widths[column] <= maxCompactWidth {
		return t.widths[column]
	}
	width := 0
	for _, r := range t.rows {
		if n := utf8.RuneCount(t.cell(r, column)); n <= maxCompactWidth {
			width = max(width, n)
		}
	}
	return width
}

// writeText writes the table in aligned columns (MG 13.3). A table without rows is only its title.
func (t *table) writeText(out io.Writer) {
	io.WriteString(out, t.title+"\n")
	if len(t.rows) == 0 {
		return
	}
	widths := make([]int, len(t.heads))
	total := 0
	for i, head := range t.heads {
		widths[i] = utf8.RuneCountInString(head)
		if i < len(t.widths) {
			widths[i] = max(widths[i], t.width(i))
		}
		widths[i] += 2
		total += widths[i]
	}
	blanks := bytes.Repeat([]byte{' '}, total)
	var b []byte
	line := func(cell func(column int) []byte) {
		b = append(b[:0], "  "...)
		for i, width := range widths {
			text := cell(i)
			b = append(b, text...)
			if i < len(widths)-1 {
				b = append(b, blanks[:max(width-utf8.RuneCount(text), 2)]...)
			}
		}
		out.Write(append(b, '\n'))
	}
	line(func(column int) []byte { return []byte(t.heads[column]) })
	io.WriteString(out, "  ")
	out.Write(bytes.Repeat([]byte{'='}, total))
	io.WriteString(out, "\n")
	for _, r := range t.rows {
		line(func(column int) []byte { return t.cell(r, column) })
	}
}

// writeCSV writes the table as comma-separated values (MG 13.3).
func (t *table) writeCSV(out io.Writer) {
	io.WriteString(out, t.title+"\n")
	if len(t.rows) == 0 {
		return
	}
	var b []byte
	line := func(cells int, cell func(column int) []byte) {
		b = b[:0]
		for i := range cells {
			if i > 0 {
				b = append(b, ',')
			}
			if text := cell(i); len(text) > 0 {
				b = append(b, '"')
				if isFormula(text) {
					b = append(b, '\'')
				}
				b = append(b, bytes.ReplaceAll(text, []byte{'"'}, []byte(`""`))...)
				b = append(b, '"')
			}
		}
		out.Write(append(b, '\n'))
	}
	line(len(t.heads), func(column int) []byte { return []byte(t.heads[column]) })
	for _, r := range t.rows {
		line(int(r.after-r.first), func(column int) []byte { return t.cell(r, column) })
	}
}

// signedNumber matches a number with a sign, and the lone dash that stands for no value.
var signedNumber = regexp.MustCompile(`^[-+][0-9.,]*$`)

// isFormula reports whether a spreadsheet would evaluate a cell. A leading apostrophe makes such a cell text.
func isFormula(cell []byte) bool {
	cell = bytes.TrimLeft(cell, ` "`)
	first, _ := utf8.DecodeRune(cell)
	return strings.ContainsRune("=+-@＝＋－＠", first) && !signedNumber.Match(cell)
}
