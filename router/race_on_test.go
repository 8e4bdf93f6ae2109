//go:build race

package router

// underRace: the race detector makes sync.Pool drop items at random, so that allocations cannot be counted.
const underRace = true
