// Package certs reads certificates, private keys and subject names in the forms that Qpid Dispatch installations use and that Go's
// standard library supports only in part: password-encrypted keys, host names in the common name, and subjects formatted as by
// OpenSSL (CFG section 4, SEC 1 and 3).
//
// The router and its tools share this package. It caches no files and makes no trust decisions of its own.
package certs
