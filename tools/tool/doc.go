// Package tool defines the commands qdstat, qdmanage, qdcluster, qdreplicate and qdusers. The programs in cmd/ run them, and docgen
// generates their man pages from them.
package tool
