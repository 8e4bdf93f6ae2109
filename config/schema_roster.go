package config

import "slices"

// rosterTypes describes a router's part in a fleet. It precedes the listeners and connectors that it implies.
var rosterTypes = []EntityType{
	{
		Name:      "roster",
		Extends:   "configurationEntity",
		Kind:      KindConfiguration,
		HeldBy:    HeldByConfig,
		Singleton: true,
		New:       true,
		Section:   true,
		Description: "makes the router a hub, which admits the sites that the shared file lists, or with the attribute hubs a site. " +
			"qdrouterd --join writes a site's section. The router needs an id, and gets its mode and a broker without further settings",
		Attributes: []Attribute{
			{Name: "keyFile", Type: Path, Create: true,
				Description: "path of the router's private key. All hubs have the same, which qdrouterd --new-key makes. Set either keyFile or sslProfile"},
			{Name: "sslProfile", Type: String, Create: true,
				Description: "name of the sslProfile for the connections between sites and hubs, in a fleet whose sites have certificates instead of keys"},
			{Name: "host", Type: String, Create: true,
				Description: "at a hub, the host name or IP address on which it listens for sites. Defaults to all addresses"},
			{Name: "port", Type: Integer, Create: true,
				Description: "at a hub, the port on which it listens for sites. Defaults to 5702"},
			{Name: "hubs", Type: String, Create: true,
				Description: "at a site, comma-separated HOST:PORT of one or more hubs. The addresses in the shared file replace these once one of them has worked"},
			{Name: "hubKey", Type: String, Create: true,
				Description: "at a site with a keyFile, the fingerprint of the hubs' key. The keys in the shared file replace it once one of them has worked"},
			{Name: "joinedAt", Type: String, Create: true,
				Description: "at a site, the time of the last qdrouterd --join. After any change of this text, the site uses hubs and hubKey again, even if the shared file had replaced them"},
		},
	},
}

// siteLimits are the settings of a vhost's group that a siteGroup takes too.
var siteLimits = []string{"maxMessageSize", "maxFrameSize", "maxSessionWindow", "maxSessions", "maxSenders", "maxReceivers",
	"maxMessagesPerSecond", "maxBytesPerSecond", "maxConnectionsPerSecond", "maxPriority", "allowUserIdProxy"}

// The sections that only a shared file has. They are not management entities.
var (
	versionType   = sharedOnlyType("version", Attribute{Name: "serial", Type: Integer, Required: true})
	hubsType      = sharedOnlyType("hubs", Attribute{Name: "addresses", Type: String, Required: true}, Attribute{Name: "key", Type: String})
	siteGroupType = sharedOnlyType("siteGroup", append(limitAttributes(),
		Attribute{Name: "name", Type: String, Required: true}, Attribute{Name: "sends", Type: String}, Attribute{Name: "receives", Type: String})...)
	siteType = sharedOnlyType("site", Attribute{Name: "name", Type: String, Required: true}, Attribute{Name: "group", Type: String, Required: true},
		Attribute{Name: "key", Type: String}, Attribute{Name: "user", Type: String})
)

func sharedOnlyType(name string, attributes ...Attribute) *EntityType {
	return &EntityType{Name: name, LongName: LongName(name), Attributes: attributes, all: attributes}
}

func limitAttributes() []Attribute {
	return slices.DeleteFunc(slices.Clone(groupType.Attributes), func(a Attribute) bool { return !slices.Contains(siteLimits, a.Name) })
}

// anyTypeBySection is typeBySection, and also knows the sections that only a shared file has.
func anyTypeBySection(section string) *EntityType {
	for _, t := range []*EntityType{siteType, siteGroupType, hubsType, versionType} {
		if t.Name == section {
			return t
		}
	}
	return typeBySection(section)
}
