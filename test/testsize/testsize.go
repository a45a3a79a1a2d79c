// Package testsize tells a test how much to try. The variable SHOAL_TEST_SIZE chooses that for all tests:
//
//	unset   the least that shows the behavior, as in make test
//	ci      more random cases, as in make test-ci
//	full    every case at its full size, with strict deadlines, as in make test-long
package testsize

import (
	"os"
	"strconv"
	"testing"
	"time"
)

const variable = "SHOAL_TEST_SIZE"

// get returns the chosen size. It panics on a misspelled one, which would otherwise pass for a full run.
func get() string {
	size := os.Getenv(variable)
	if size != "" && size != "ci" && size != "full" {
		panic(variable + " is " + size + ", want ci, full or nothing")
	}
	return size
}

// IsCI reports whether the tests run at the size between the usual one and the full one.
func IsCI() bool { return get() == "ci" }

// IsFull reports whether the tests run at their full size.
func IsFull() bool { return get() == "full" }

// Choose returns full at the full size, and usual otherwise.
func Choose[T any](usual, full T) T {
	if IsFull() {
		return full
	}
	return usual
}

// RequireFull skips a test that has no smaller size.
func RequireFull(t testing.TB) {
	t.Helper()
	if !IsFull() {
		t.Skip("make test-long runs this")
	}
}

// Duration returns how long a test goes on that has no end of its own: SHOAL_DURATION, or ten minutes.
func Duration(t testing.TB) time.Duration {
	t.Helper()
	text := os.Getenv("SHOAL_DURATION")
	if text == "" {
		return 10 * time.Minute
	}

	duration, err := time.ParseDuration(text)
	if err != nil || duration <= 0 {
		t.Fatalf("SHOAL_DURATION is %q, want a time such as 1h", text)
	}
	return duration
}

// Megabytes returns how much data a test times its backups or checkpoints with: SHOAL_DATA_MB, or usual.
func Megabytes(t testing.TB, usual int) int {
	t.Helper()
	text := os.Getenv("SHOAL_DATA_MB")
	if text == "" {
		return usual
	}

	megabytes, err := strconv.Atoi(text)
	if err != nil || megabytes < 1 {
		t.Fatalf("SHOAL_DATA_MB is %q, want a positive number", text)
	}
	return megabytes
}
