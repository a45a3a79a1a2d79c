package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// transientUnitsDir has a file for each scope, for as long as systemd knows it in any state.
	transientUnitsDir = "/run/systemd/transient"
	// scopeEndTimeout is how long systemd gets to remove an empty scope by itself. In a burst of stops it lags by
	// some tenths of a second, and asking it through the runtime would only add to its work.
	scopeEndTimeout = time.Second
	maxScopePause   = 100 * time.Millisecond
)

// findScopeFile returns the file in unitsDir of the innermost scope that contains a container's cgroups, or "".
func findScopeFile(unitsDir string, cgroups []string) string {
	for _, dir := range cgroups {
		for _, name := range slices.Backward(strings.Split(dir, "/")) {
			if !strings.HasSuffix(name, ".scope") {
				continue
			}

			// Only a file that was there can show by its absence that the scope is gone.
			path := filepath.Join(unitsDir, name)
			if _, err := os.Stat(path); err != nil {
				return ""
			}
			return path
		}
	}
	return ""
}

// awaitScopeEnd reports whether systemd removes a scope in time. It does that when the last process has ended, unless
// the scope has failed. The name must be free before the container can start again.
func awaitScopeEnd(scopeFile string) bool {
	if scopeFile == "" {
		return false
	}

	deadline := time.Now().Add(scopeEndTimeout)
	for pause := time.Millisecond; ; pause = min(2*pause, maxScopePause) {
		if _, err := os.Stat(scopeFile); err != nil {
			return errors.Is(err, fs.ErrNotExist)
		}

		left := time.Until(deadline)
		if left <= 0 {
			return false
		}
		time.Sleep(min(pause, left))
	}
}
