// Package release holds the version of this source.
package release

// Version is the semantic version of the programs, the packages and the image. The Makefile reads it from this line. Chart.yaml and
// CHANGELOG.md cannot, so a test compares them with it.
const Version = "0.6.0"
