package config

import "testing"

func TestOneLineSections(t *testing.T) {
	const separator = `write ";" before this attribute: it separates the attributes of a one-line section`
	for _, tt := range []fileTest{
		{name: "two attributes", file: "address { prefix: orders; waypoint: yes }", want: "address(prefix=orders waypoint=true)"},
		{name: "no spaces", file: "router{id:A;}", want: "router(id=A)"},
		{name: "empty", file: "listener {}\nrouter { }", want: "listener() router()"},
		{name: "among others", file: "router { id: A } # a {comment}\nlistener {\n port: 1\n}", want: "router(id=A) listener(port=1)"},
		{name: "hash in a pattern", file: "address { pattern: a/#; distribution: multicast }", want: "address(distribution=multicast pattern=a/#)"},
		{name: "commas in a value", file: "listener { failoverUrls: a:1, host:2 }", want: "listener(failoverUrls=a:1, host:2)"},
		{name: "map", file: `listener { openProperties: {"a": "};"}; port: 1 }`, want: `listener(openProperties={"a":"};"} port=1)`},
		{name: "comma as separator", file: "queue { name: q, maxCount: 5 }", problems: []string{"1 queue.maxCount: " + separator}},
		{name: "no separator", file: "queue { name: q maxCount: 5 }", problems: []string{"1 queue.maxCount: " + separator}},
		{name: "line of an error", file: "\nrouter { id: A; colour: red }", problems: []string{"2 router.colour: ~router: Unknown attribute 'colour' for '~router'"}},
		{name: "two sections", file: "router {} listener {}", problems: []string{`1: expected "NAME {" or "}": router {} listener {}`},
			warnings: []string{"AGENT (warning) Invalid config file syntax (line 1):\n>>> router {} listener {}"}},
	} {
		tt.run(t, FormatConf)
	}
}
