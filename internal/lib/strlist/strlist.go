// Package strlist has the operations on short lists of names that package slices lacks.
package strlist

import "slices"

// AddSorted returns a new sorted list with the distinct strings of list and values.
func AddSorted(list []string, values ...string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(list, values))))
}

// Among returns a function that reports whether a string is in the list, as for [slices.DeleteFunc].
func Among(list []string) func(string) bool {
	return func(s string) bool { return slices.Contains(list, s) }
}
