package config

// problemTypes describes the list of a router's problems.
var problemTypes = []EntityType{
	{
		Name:        "problem",
		Extends:     "operationalEntity",
		Kind:        KindOperational,
		HeldBy:      HeldByCore,
		New:         true,
		Description: "a current problem of this router, the worst first. A condition is listed while it lasts, and an incident for 15 minutes after its latest occurrence",
		Attributes: []Attribute{
			{Name: "kind", Type: String, Wire: "string", Head: "kind",
				Description: "class of the problem, such as connector-down. Later releases may add kinds"},
			{Name: "severity", Type: Enum, Enum: []string{"critical", "warning", "info"}, Wire: "string", Head: "severity",
				Description: "critical: messages are being lost, or clients cannot work; warning: it needs attention; info: it is often harmless, or anybody can cause it"},
			{Name: "subject", Type: String, Wire: "string", Head: "subject",
				Description: "what has the problem, such as a connector, queue or client"},
			{Name: "text", Type: String, Wire: "string", Head: "text",
				Description: "the problem in one sentence, whose wording may change"},
			{Name: "remedy", Type: String, Wire: "string",
				Description: "what to do about it"},
			{Name: "since", Type: String, Wire: "string", Head: "since",
				Description: "when it began or was first detected, in RFC 3339 format"},
			{Name: "lastOccurred", Type: String, Wire: "string", Nullable: true,
				Description: "time of an incident's latest occurrence. Null for a condition"},
			{Name: "count", Type: Integer, Wire: "ulong",
				Description: "occurrences of an incident. 0 for a condition"},
			{Name: "address", Type: String, Wire: "string", Nullable: true,
				Description: "the address that it concerns"},
			{Name: "owner", Type: String, Wire: "string", Nullable: true,
				Description: "the address or address space whose tenant may read the problem. Null if only operators may"},
			{Name: "connectionId", Type: String, Wire: "string", Nullable: true,
				Description: "identity of the connection that causes it"},
			{Name: "omitted", Type: Integer, Wire: "ulong",
				Description: "if not 0, the entry stands for that many problems beyond the first 100 of its kind"},
		},
	},
}
