package config

// sharedTypes describes where a router gets the network's shared file.
var sharedTypes = []EntityType{
	{
		Name:        "sharedConfiguration",
		Extends:     "configurationEntity",
		Kind:        KindConfiguration,
		HeldBy:      HeldByConfig,
		Singleton:   true,
		New:         true,
		Section:     true,
		Description: "adds the addresses, link routes, autolinks, queues, topics, subscriptions and templates of the network's shared file to this router's own. Set either file or from. The router needs an id. A site has no such section, and a hub needs none",
		Attributes: []Attribute{
			{Name: "file", Type: Path, Create: true,
				Description: "path of the shared file, which is read at the start and at each reload. An interior router also serves it to the routers that name it in from"},
			{Name: "from", Type: String, Create: true,
				Description: "comma-separated ids of the interior routers from which this router fetches the shared file. It keeps a copy, and clients wait while it has none"},
		},
	},
}
