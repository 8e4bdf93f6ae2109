package config

import "slices"

// schemaTable lists all entity types in schema order. Each entry has only the type's own operations; resolveTypes adds the
// inherited operations, the bases and the long name.
var schemaTable = slices.Concat(
	baseTypes, routerTypes, rosterTypes, transportTypes, logTypes, routingTypes, runtimeTypes, consoleTypes, policyTypes, auxiliaryTypes,
	brokerTypes, clusterTypes, queueTypes, replicationTypes, templateTypes, topicTypes, directoryTypes, tracingTypes, tokenTypes, problemTypes,
	sharedTypes)

// baseTypes are the abstract base types and the management agent.
var baseTypes = []EntityType{
	{
		Name:        "entity",
		Kind:        KindBase,
		HeldBy:      HeldByNone,
		Description: "base type of all management entities. Each has a name, an identity and a type",
		Attributes: []Attribute{
			{Name: "name", Type: String, Wire: "string", Nullable: true, Unique: true, Create: true,
				Description: "user-assigned name. Defaults to the identity"},
			{Name: "identity", Type: String, Wire: "string", Unique: true, Head: "id",
				Description: "unique, immutable identifier assigned by the router"},
			{Name: "type", Type: String, Wire: "string", Required: true, Create: true,
				Description: "fully qualified name of the entity type"},
		},
	},
	{
		Name:        "org.amqp.management",
		Extends:     "operationalEntity",
		Kind:        KindBase,
		HeldBy:      HeldByNone,
		Operations:  []string{"QUERY", "GET-TYPES", "GET-ANNOTATIONS", "GET-OPERATIONS", "GET-ATTRIBUTES", "GET-MGMT-NODES"},
		Description: "standard operations of an AMQP management node",
	},
	{
		Name:        "management",
		Extends:     "org.amqp.management",
		Kind:        KindManagement,
		HeldBy:      HeldByConfig,
		Singleton:   true,
		Operations:  []string{"GET-SCHEMA", "GET-JSON-SCHEMA", "GET-LOG", "PROFILE"},
		Unannounced: []string{"GET-CONFIGURATION", "GET-ROSTER", "GET-HUB-STATUS", "GET-METRICS", "PLAN-SHARED", "APPLY-SHARED"},
		Description: "the router's management agent",
	},
	{
		Name:        "configurationEntity",
		Extends:     "entity",
		Kind:        KindBase,
		HeldBy:      HeldByNone,
		Operations:  []string{"READ"},
		Description: "base type of the entities that can appear in a configuration file",
	},
	{
		Name:        "operationalEntity",
		Extends:     "entity",
		Kind:        KindBase,
		HeldBy:      HeldByNone,
		Operations:  []string{"READ"},
		Description: "base type of the entities that report runtime state",
	},
}
