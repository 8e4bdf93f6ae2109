package config

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// The schema has 1.19's 29 types and 316 attributes (MG 4.6, MG 4.7), and newer attributes follow 1.19's.
func TestSchemaSize(t *testing.T) {
	types, attributes := 0, 0
	for _, et := range Types() {
		if et.New {
			continue
		}
		types++
		behind := false
		for _, a := range et.Attributes {
			switch {
			case a.New:
				behind = true
			case behind:
				t.Errorf("%s.%s is listed after a new attribute", et.Name, a.Name)
			default:
				attributes++
			}
		}
	}
	if types != 29 || attributes != 316 {
		t.Errorf("schema has %d types and %d attributes, want 29 and 316", types, attributes)
	}
}

// Invariants of every type and attribute.
func TestSchemaIsSound(t *testing.T) {
	for _, et := range Types() {
		name := et.Name
		if et.Description == "" {
			t.Errorf("%s has no description", name)
		}
		if et.Extends != "" && TypeByName(et.Extends) == nil {
			t.Errorf("%s extends %s, which does not exist", name, et.Extends)
		}
		if et.Section && et.Kind != KindConfiguration {
			t.Errorf("%s is allowed in a file but is of kind %s", name, et.Kind)
		}
		if (et.HeldBy == HeldByCore || et.HeldBy == HeldByBoth) != (len(et.Columns) > 0) {
			t.Errorf("%s is held by %s and has %d columns", name, et.HeldBy, len(et.Columns))
		}
		seen := map[string]bool{}
		for _, a := range et.Attributes {
			if seen[a.Name] || a.DeprecationName != "" && seen[a.DeprecationName] {
				t.Errorf("%s.%s: duplicate name", name, a.Name)
			}
			seen[a.Name], seen[a.DeprecationName] = true, true
			if a.Description == "" {
				t.Errorf("%s.%s has no description", name, a.Name)
			}
			if (a.Type == Enum) != (len(a.Enum) > 0) {
				t.Errorf("%s.%s has type %s and %d tags", name, a.Name, a.Type, len(a.Enum))
			}
			if a.Default != nil {
				if _, msg := coerce(&a, a.Default); msg != "" {
					t.Errorf("%s.%s: default %v: %s", name, a.Name, a.Default, msg)
				}
			}
		}
		for attr := range minimums[name] {
			if a := et.Attribute(attr); a == nil || a.Type != Integer {
				t.Errorf("%s.%s has a minimum but is not an integer attribute", name, attr)
			}
		}
	}
	for _, l := range unimplementedFeatures {
		if TypeByName(l.typeName) == nil {
			t.Errorf("unimplemented type %s does not exist", l.typeName)
		}
	}
}

// Operations and bases as GET-OPERATIONS and GET-TYPES report them (MG 4.6, MG 4.7).
func TestOperationsAndBases(t *testing.T) {
	tests := []struct{ name, operations, bases string }{
		{"sslProfile", "CREATE DELETE READ", "configurationEntity entity"},
		{"router.link", "UPDATE READ", "operationalEntity entity"},
		{"dummy", "CREATE READ UPDATE DELETE CALLME", "entity"},
		{"log", "UPDATE READ", "configurationEntity entity"},
		{"vhost", "CREATE UPDATE DELETE READ", "configurationEntity entity"},
		{"entity", "", ""},
		{"management", "GET-SCHEMA GET-JSON-SCHEMA GET-LOG PROFILE QUERY GET-TYPES GET-ANNOTATIONS GET-OPERATIONS GET-ATTRIBUTES GET-MGMT-NODES READ",
			"org.amqp.management operationalEntity entity"},
	}
	for _, tt := range tests {
		et := TypeByName(tt.name)
		if got := strings.Join(et.Operations, " "); got != tt.operations {
			t.Errorf("operations of %s = %s, want %s", tt.name, got, tt.operations)
		}
		if got := strings.ReplaceAll(strings.Join(et.Bases, " "), Prefix+".", ""); got != tt.bases {
			t.Errorf("bases of %s = %s, want %s", tt.name, got, tt.bases)
		}
	}
}

func TestTypeNames(t *testing.T) {
	tests := []struct{ name, long, short string }{
		{"listener", Prefix + ".listener", "listener"},
		{Prefix + ".listener", Prefix + ".listener", "listener"},
		{"router.config.address", Prefix + ".router.config.address", "address"},
		{"router.link", Prefix + ".router.link", "router.link"},
		{"address", "", ""}, // the agent does not expand it (MG 5)
		{"Listener", "", ""},
		{"", "", ""},
	}
	for _, tt := range tests {
		long, short := "", ""
		if et := TypeByName(tt.name); et != nil {
			long, short = et.LongName, et.ShortName()
		}
		if long != tt.long || short != tt.short {
			t.Errorf("TypeByName(%q) = %q, %q, want %q, %q", tt.name, long, short, tt.long, tt.short)
		}
	}
}

func TestAllAttributes(t *testing.T) {
	var names []string
	for _, a := range TypeByName("sslProfile").AllAttributes() {
		names = append(names, a.Name)
	}
	want := strings.Fields("ciphers protocols caCertFile certFile privateKeyFile passwordFile password uidFormat uidNameMappingFile crlFile name identity type")
	if !slices.Equal(names, want) {
		t.Errorf("attributes of sslProfile = %v, want %v", names, want)
	}
	if got := len(TypeByName("entity").AllAttributes()); got != 3 {
		t.Errorf("entity has %d attributes, want 3", got)
	}
}

func TestIs(t *testing.T) {
	tests := []struct {
		name, base string
		want       bool
	}{
		{"listener", "listener", true},
		{"listener", Prefix + ".configurationEntity", true},
		{"listener", "entity", true},
		{"listener", "operationalEntity", false},
		{"management", "org.amqp.management", true},
		{"entity", "listener", false},
	}
	for _, tt := range tests {
		if got := TypeByName(tt.name).Is(tt.base); got != tt.want {
			t.Errorf("%s.Is(%s) = %v, want %v", tt.name, tt.base, got, tt.want)
		}
	}
}

// The sections a file may have (CFG B15, B17).
func TestSections(t *testing.T) {
	var names []string
	for _, et := range Types() {
		if et.Section {
			names = append(names, et.ShortName())
			if typeBySection(et.ShortName()) != et {
				t.Errorf("section %s does not map to the type %s", et.ShortName(), et.Name)
			}
		}
	}
	slices.Sort(names)
	want := strings.Fields("address authServicePlugin autoLink binding broker brokerCluster connector console exchange linkRoute listener log policy queue queueTemplate replicationBridge replicationSource roster router sharedConfiguration sslProfile subscription tokenIssuer topic topicTemplate tracing vhost")
	if !slices.Equal(names, want) {
		t.Errorf("sections = %v, want %v", names, want)
	}
	for _, name := range []string{"router.config.address", "connection", Prefix + ".listener", "dummy", "management", ""} {
		if et := typeBySection(name); et != nil {
			t.Errorf("section %q makes a %s, want nothing", name, et.Name)
		}
	}
}

func TestColumns(t *testing.T) {
	want := []Column{
		{Name: "name", Type: "string", Nullable: true},
		{Name: "identity", Type: "string"},
		{Name: "type", Type: "string"},
		{Name: "pattern", Type: "string"},
		{Name: "direction", Type: "string"},
		{Name: "containerId", Type: "string", Nullable: true},
	}
	if got := TypeByName("router.connection.linkRoute").Columns; !reflect.DeepEqual(got, want) {
		t.Errorf("columns of router.connection.linkRoute = %v, want %v", got, want)
	}
}

// Each column is defined by one attribute. 1.19's columns keep their positions, and newer ones follow.
func TestColumnsFollowTheSchema(t *testing.T) {
	for _, et := range Types() {
		if et.Kind == KindBase {
			continue
		}
		old := len(strings.Fields(columnOrder[et.Name]))
		shown := map[string]bool{}
		for i, c := range et.Columns {
			a := et.Column(c.Name)
			shown[a.Name] = true
			if a.New && i < old {
				t.Errorf("column %s of %s is new and has place %d among the %d of 1.19", c.Name, et.Name, i, old)
			}
		}
		for _, a := range slices.Concat(et.Attributes, et.Unlisted) {
			if shown[a.Name] != (a.Wire != "") {
				t.Errorf("%s.%s has wire type %q and is a column: %v", et.Name, a.Name, a.Wire, shown[a.Name])
			}
			if a.Wire == "" && (et.HeldBy == HeldByCore || et.HeldBy == HeldByBoth && a.New && a.Graph) {
				t.Errorf("%s.%s has no wire type, so no row shows it", et.Name, a.Name)
			}
			if a.Type != Integer && (a.Counter || a.Format != Plain) {
				t.Errorf("%s.%s is formatted as a number but is not an integer", et.Name, a.Name)
			}
			if want := wireTypes[a.Type]; a.Wire != "" && !slices.Contains(strings.Fields(want), a.Wire) {
				t.Errorf("%s.%s has type %s and wire type %s, want one of %s", et.Name, a.Name, a.Type, a.Wire, want)
			}
		}
	}
}

// wireTypes are the AMQP types that values of a schema type have in rows.
var wireTypes = map[AttrType]string{
	String: "string", Enum: "string", EntityID: "string", Boolean: "boolean", Map: "map",
	Integer: "int long uint ulong", List: "list<string> list<ulong> list<long> list<map>",
}
