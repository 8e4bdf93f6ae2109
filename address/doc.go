// Package address defines the meaning of addresses: their keys in the address table, the patterns that the configuration uses to
// match them, and the topics by which an exchange routes. Address settings are validated only here, so the configuration file, the
// management agent and the core cannot disagree.
package address
