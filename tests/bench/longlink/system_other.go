//go:build !linux

package main

import (
	"log"
	"os"
)

func openDevice(string) *os.File {
	log.Fatal("-tun needs Linux")
	return nil
}

func disablePacing(int) error { return nil }
