// Package roster lists the routers of a fleet: its hubs, and its sites with their logins and groups (CFG 2.9).
// Package config reads a [Roster] from the shared file, and a hub admits what that lists.
package roster

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"qdrouter/address"
)

// HubGroup is the word in a section's routers that selects all hubs.
const HubGroup = "hubs"

// A Roster is immutable once it is built. A nil *Roster lists nothing.
type Roster struct {
	hubs    []Hub
	hubKeys []string
	sites   []*Site  // in the order of the file
	groups  []*Group // in the order of the file

	siteByName, siteByKey, siteByUser map[string]*Site
	groupByName                       map[string]*Group
}

// A Hub is an interior router that admits sites at Address, a host and port.
type Hub struct{ ID, Address string }

// A Site is an edge router whose id is Name. It logs in with the key whose fingerprint is Key, or with
// a certificate of User. A site with neither cannot log in.
type Site struct {
	Name, Key, User string
	Group           *Group
}

// A Group has the rights of some sites.
type Group struct {
	Name string
	Line int // of the group's section
	// Sends and Receives are the addresses that a site may use beside its own. In them,
	// [address.UserToken] stands for the site's name.
	Sends, Receives []string
	// Limits has settings of a vhost's group, by name.
	Limits map[string]any
	// Sites has the names of the members, in the order of the file.
	Sites []string

	targets *address.List
}

// OwnNames is the item of an address list that matches the names of a site.
const OwnNames = address.UserToken + ".*"

// HostedNames is the address list of the names that a site may host: all whose first word is the site's
// name. A link route needs them all, because its prefix treats dots and slashes alike (EDGE 4.7).
const HostedNames = OwnNames + "," + address.UserToken + "/*," + address.UserToken

// An Error refuses the attribute Attr of a roster's section.
type Error struct{ Attr, Text string }

func (e *Error) Error() string { return e.Text }

func refuse(attr, format string, args ...any) *Error {
	return &Error{attr, fmt.Sprintf(format, args...)}
}

var (
	// A name has no separator of addresses, so that NAME.* belongs to no other site.
	namePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_-]{0,126}$`)
	keyPattern  = regexp.MustCompile(`^SHA256:[A-Za-z0-9+/]{43}$`)
)

// CheckName returns why a text cannot be the name of a site or group, or nil.
func CheckName(name string) error {
	switch {
	case !namePattern.MatchString(name):
		return fmt.Errorf("'%.200s' is not valid: use up to 127 of the characters A-Z, a-z, 0-9, - and _, and start with a letter or digit", name)
	case name == HubGroup:
		return fmt.Errorf("'%s' is reserved for the hubs", name)
	}
	return nil
}

// CheckKey returns an error unless a text is the fingerprint of a key. The error does not quote the
// text, which may be a private key that was pasted by mistake.
func CheckKey(key string) error {
	if !keyPattern.MatchString(key) {
		return fmt.Errorf("a key is given by its fingerprint, which is SHA256: and 43 further characters; this text has %d characters in all", len(key))
	}
	return nil
}

// New starts a roster. Its groups must be added before its sites.
func New(hubs []Hub, hubKeys []string) *Roster {
	return &Roster{hubs: hubs, hubKeys: hubKeys, groupByName: map[string]*Group{},
		siteByName: map[string]*Site{}, siteByKey: map[string]*Site{}, siteByUser: map[string]*Site{}}
}

func (r *Roster) checkNewName(name string) *Error {
	switch err := CheckName(name); {
	case err != nil:
		return &Error{"name", err.Error()}
	case r.IsHub(name):
		return refuse("name", "a hub has the id '%s'", name)
	case r.groupByName[name] != nil:
		return refuse("name", "a siteGroup is already named '%s'", name)
	case r.siteByName[name] != nil:
		return refuse("name", "another site is already named '%s'", name)
	}
	return nil
}

// AddGroup adds a group without sites.
func (r *Roster) AddGroup(g *Group) *Error {
	if err := r.checkNewName(g.Name); err != nil {
		return err
	}
	g.targets = address.NewList(g.Targets())
	r.groups, r.groupByName[g.Name] = append(r.groups, g), g
	return nil
}

// AddSite adds a site to the group of that name.
func (r *Roster) AddSite(name, key, user, group string) *Error {
	if err := r.checkNewName(name); err != nil {
		return err
	}
	s := &Site{Name: name, Key: key, User: user, Group: r.groupByName[group]}
	switch err := CheckKey(key); {
	case s.Group == nil:
		return refuse("group", "there is no siteGroup '%s'", group)
	case key != "" && user != "":
		return refuse("user", "a site has either a key or a user")
	case key != "" && err != nil:
		return &Error{"key", err.Error()}
	case r.siteByKey[key] != nil:
		return refuse("key", "the site %s has the same key: each site makes its own with qdrouterd --join", r.siteByKey[key].Name)
	case r.HasHubKey(key):
		return refuse("key", "this is a key of the hubs: each site makes its own with qdrouterd --join")
	case r.siteByUser[user] != nil:
		return refuse("user", "the site %s has the same user", r.siteByUser[user].Name)
	}
	r.sites, r.siteByName[name], s.Group.Sites = append(r.sites, s), s, append(s.Group.Sites, name)
	if key != "" {
		r.siteByKey[key] = s
	}
	if user != "" {
		r.siteByUser[user] = s
	}
	return nil
}

var empty = &Roster{}

func (r *Roster) orEmpty() *Roster {
	if r == nil {
		return empty
	}
	return r
}

// Hubs returns the hubs. The caller must not change the result, nor that of the other methods.
func (r *Roster) Hubs() []Hub { return r.orEmpty().hubs }

// HubIDs returns the ids of the hubs.
func (r *Roster) HubIDs() (ids []string) {
	for _, h := range r.Hubs() {
		ids = append(ids, h.ID)
	}
	return ids
}

// HubAddresses returns the addresses of the hubs.
func (r *Roster) HubAddresses() (addresses []string) {
	for _, h := range r.Hubs() {
		addresses = append(addresses, h.Address)
	}
	return addresses
}

// HubKeys returns the fingerprints of the keys that a hub may present.
func (r *Roster) HubKeys() []string { return r.orEmpty().hubKeys }

// HasHubKey reports whether a hub may present the key with this fingerprint.
func (r *Roster) HasHubKey(key string) bool { return slices.Contains(r.HubKeys(), key) }

// IsHub reports whether the router with this id is a hub.
func (r *Roster) IsHub(id string) bool {
	return slices.ContainsFunc(r.Hubs(), func(h Hub) bool { return h.ID == id })
}

// Sites returns all sites.
func (r *Roster) Sites() []*Site { return r.orEmpty().sites }

// Site returns the site of that name, or nil.
func (r *Roster) Site(name string) *Site { return r.orEmpty().siteByName[name] }

// SiteWithKey returns the site whose key has this fingerprint, or nil.
func (r *Roster) SiteWithKey(key string) *Site { return r.orEmpty().siteByKey[key] }

// SiteWithUser returns the site that logs in with a certificate of this user, or nil.
func (r *Roster) SiteWithUser(user string) *Site { return r.orEmpty().siteByUser[user] }

// Groups returns all groups of sites.
func (r *Roster) Groups() []*Group { return r.orEmpty().groups }

// Group returns the group of that name, or nil.
func (r *Roster) Group(name string) *Group { return r.orEmpty().groupByName[name] }

// GroupOf returns the word that selects a router together with its kind: the name of a site's group, or
// [HubGroup]. It returns "" for a router that is not listed.
func (r *Roster) GroupOf(id string) string {
	if s := r.Site(id); s != nil {
		return s.Group.Name
	}
	if r.IsHub(id) {
		return HubGroup
	}
	return ""
}

// Members returns the ids that a word selects. isGroup is false unless the word is a group's name or [HubGroup].
func (r *Roster) Members(word string) (ids []string, isGroup bool) {
	if g := r.Group(word); g != nil {
		return g.Sites, true
	}
	if r != nil && word == HubGroup {
		return r.HubIDs(), true
	}
	return nil, false
}

// Owner returns the site that has the name of a queue or topic among its [HostedNames], or nil.
func (r *Roster) Owner(name string) *Site {
	if i := strings.IndexAny(name, "./"); i >= 0 {
		name = name[:i]
	}
	return r.Site(name)
}

// Targets returns the items of the list of addresses to which the group's sites may send.
func (g *Group) Targets() []string { return append([]string{OwnNames}, g.Sends...) }

// Sources returns the items of the list of addresses from which the group's sites may receive.
func (g *Group) Sources() []string { return append([]string{OwnNames}, g.Receives...) }

// MaySend reports whether the group lets the site of that name send to an address.
func (g *Group) MaySend(site, to string) bool { return g.targets.Has(to, site) }
