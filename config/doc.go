// Package config holds the schema of the management entities and reads
// configuration files into entities checked against it.
//
// # Schema
//
// Types lists the entity types with their attributes and operations (MG
// section 5, MG 6). It is the only place where an attribute is defined: the file
// reader, the management agent and the tools all use it. The columns of a
// management row and the tables of qdstat are derived from it too.
//
// # Files
//
// Load reads a file in one of three formats, chosen by its name (CFG B1): the
// line-oriented conf format, JSON (".json") and YAML (".yaml", ".yml"). All three
// describe a list of sections, and a section is a name with attributes:
//
//	conf:  listener {                JSON:  [["listener",      YAML:  - listener:
//	           host: 0.0.0.0                  {"host": "0.0.0.0",         host: 0.0.0.0
//	           port: 5672                      "port": 5672}]]            port: 5672
//	       }
//
// A YAML file may also be one map from section name to the attributes of one
// section or to a list of them. The order within each list is kept, and the
// lists follow the order of their keys.
//
// After parsing, all formats are handled alike: earlier names of Dispatch are
// translated or refused (CFG B30, B31), values are converted to the types of the schema
// (CFG B18 to B25), and the rules that span entities are checked (CFG B26 to
// B29). All problems in a file are reported in one error, each with
// its file, line, section and attribute.
//
// # Values
//
// The attributes of an Entity have the Go types string (string, path, entityId,
// enum), int64 (integer), bool (boolean), map[string]any (map, properties) and
// []any (list). Inside a map or a list the values are nil, string, int64, float64,
// bool, map[string]any and []any. An Entity is immutable once it is built and
// may be read from any goroutine.
package config
