//go:build !linux

package main

import "log"

func main() { log.Fatal("slowdown needs Linux") }
