package testbed

import (
	"math/rand/v2"
	"time"
)

// Pick returns one of the choices.
func Pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// Chance returns true once in n times.
func Chance(random *rand.Rand, n int) bool { return random.IntN(n) == 0 }

// UpTo returns a random duration below most.
func UpTo(random *rand.Rand, most time.Duration) time.Duration {
	return time.Duration(random.Int64N(int64(most)))
}
