package textfile

import (
	"encoding/binary"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"
)

func inUTF16(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

func TestEveryEncodingGivesTheSameText(t *testing.T) {
	const want = "a: é\n\nĊ😀 \n" // Ċ contains the byte of a line feed in UTF-16
	for _, lineEnd := range []string{"\n", "\r\n", "\r"} {
		for _, mark := range []string{"", "\uFEFF"} {
			text := mark + strings.ReplaceAll(want, "\n", lineEnd)
			for _, data := range []string{text, inUTF16(binary.LittleEndian, text), inUTF16(binary.BigEndian, text)} {
				if got, err := DecodeUnicode([]byte(data)); got != want || err != nil {
					t.Errorf("DecodeUnicode(%q) = %q, %v", data, got, err)
				}
				var lines []string
				for line, err := range Lines(iotest.OneByteReader(strings.NewReader(data)), 100) {
					if err != nil {
						t.Errorf("Lines(%q): %v", data, err)
					}
					lines = append(lines, line)
				}
				if !slices.Equal(lines, []string{"a: é", "", "Ċ😀 "}) {
					t.Errorf("Lines(%q) = %q", data, lines)
				}
			}
		}
	}
}

func TestUnreadableEncodings(t *testing.T) {
	for data, want := range map[string]string{
		"a\r\ncaf\xe9":                  "line 2: invalid UTF-8",
		"\xff\xfea\x00\n\x00b":          "line 2: invalid UTF-16",
		"\xff\xfe\x3d\xd8a\x00":         "line 1: invalid UTF-16",
		"\xff\xfe\x3d\xd8":              "line 1: invalid UTF-16",
		"\xff\xfe\x00\x00a\x00\x00\x00": "line 1: the text is in UTF-32",
	} {
		if _, err := DecodeUnicode([]byte(data)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("DecodeUnicode(%q): %v, want %s", data, err, want)
		}
	}
}

func TestDecodeKeepsTheBytesOfAPassword(t *testing.T) {
	if got, err := Decode([]byte("caf\xe9")); got != "caf\xe9" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestLinesReadsNoFurtherThanItMust(t *testing.T) {
	for input, wantErr := range map[string]string{"first\n": "", "much too long": "longer than the limit"} {
		for line, err := range Lines(io.MultiReader(strings.NewReader(input), iotest.ErrReader(io.ErrNoProgress)), 8) {
			if (wantErr == "" && (line != "first" || err != nil)) || (wantErr != "" && (err == nil || !strings.Contains(err.Error(), wantErr))) {
				t.Errorf("%q: first line %q, %v", input, line, err)
			}
			break
		}
	}
}
