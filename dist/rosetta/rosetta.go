//go:build !darwin

// Package rosetta is Shoal's own version of the one function that docker/cli calls in the module of this name, to mark
// an Intel client on an Apple processor in the output of `version`. go.work puts it in that module's place.
package rosetta

// Enabled reports whether macOS translates this process.
func Enabled() bool { return false }
