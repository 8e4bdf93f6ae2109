// Package policy decides which clients may connect to the router and what they may do. It applies the configured vhosts with their
// user groups and limits (CFG 7), and the addresses that an authentication service grants (CFG 6).
//
// The router asks a Policy when a peer opens a connection, and notifies it when the connection ends. Package router then enforces
// the returned rights itself. A group's rights are built once, when its vhost is created or updated, and all connections of the
// group share them. A connection therefore keeps its rights when the vhost changes or is deleted; changes apply to new connections
// only.
//
// Change validates and builds everything first and then applies it in one step, so an updated vhost is never missing. It needs DNS
// if the rules contain host names.
package policy
