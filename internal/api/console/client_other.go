//go:build !linux

package console

// limitMemory does nothing. Only the client's tests run a console on other systems.
func limitMemory(int) {}
