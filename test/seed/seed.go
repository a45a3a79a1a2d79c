// Package seed chooses the seeds of random tests. They are fixed, so that a commit cannot fail by the luck of a draw,
// unless SHOAL_SEED names another. The long runs set that variable to a fresh number.
package seed

import (
	"cmp"
	"os"
	"strconv"
	"testing"
)

// First returns the test's first seed, and logs how to get it again.
func First(t testing.TB) uint64 {
	t.Helper()
	first, err := strconv.ParseUint(cmp.Or(os.Getenv("SHOAL_SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatalf("SHOAL_SEED must be a number: %v", err)
	}

	t.Logf("To repeat this test, set SHOAL_SEED=%d.", first)
	return first
}
