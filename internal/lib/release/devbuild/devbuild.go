// Package devbuild recognizes the unoptimized programs that the Makefile builds for the quickstart and the tests. They
// lie where the optimized ones do, so a release or a benchmark could take them by accident.
package devbuild

import (
	"debug/buildinfo"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
)

// Refuse returns an error if one of the files is a Go program that was compiled without inlining or optimizations.
func Refuse(files ...string) error {
	for _, file := range files {
		info, err := buildinfo.ReadFile(file)
		if err != nil {
			continue // whoever uses the file reports that it is missing
		}

		if slices.ContainsFunc(info.Settings, disablesOptimizations) {
			return fmt.Errorf("%s is an unoptimized build for the quickstart and the tests: run make build", file)
		}
	}

	return nil
}

// disablesOptimizations reports whether a setting has -l or -N. Go records only the last -gcflags of a build.
func disablesOptimizations(s debug.BuildSetting) bool {
	flags := strings.Fields(strings.Replace(s.Value, "=-", " -", 1)) // which follow a pattern of packages
	return s.Key == "-gcflags" && (slices.Contains(flags, "-l") || slices.Contains(flags, "-N"))
}
