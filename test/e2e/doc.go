// Package e2e has the helpers that several subjects of the end-to-end tests share. The tests lie in the folders below
// it, and docs/internals/testing.md lists those.
//
// A test begins with [NewLab], which starts hosts with the programs in bin and removes them when the test ends. The
// tests see Shoal only from outside, as its users do. A helper fails the test itself, unless it returns an error.
//
// Relative paths start at a subject's folder, where go test runs its tests. Test data that several subjects use is in
// ../testdata.
package e2e
