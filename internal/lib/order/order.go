// Package order compares what package cmp does not.
package order

// FalseFirst compares like cmp.Compare, with false before true.
func FalseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// TrueFirst compares like cmp.Compare, with true before false.
func TrueFirst(a, b bool) int { return FalseFirst(b, a) }
