package node

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"runtime/debug"
	"strings"
	"time"
)

// componentVersions holds the versions of the engine's components, for `info` and `version`.
type componentVersions struct {
	containerd string // the linked module
	runtime    string // the OCI runtime
}

// detectVersions returns the components' versions. Unknown ones are empty.
func detectVersions(ctx context.Context, runtime string) componentVersions {
	var versions componentVersions
	if build, ok := debug.ReadBuildInfo(); ok {
		for _, m := range build.Deps {
			if m.Path == "github.com/containerd/containerd/v2" {
				versions.containerd = m.Version
			}
		}
	}

	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	// "runc version 1.1.5+ds1\ncommit: ...": the last word of the first line.
	out, err := exec.CommandContext(ctx, runtime, "--version").Output()
	line, _, _ := strings.Cut(string(out), "\n")
	if first := strings.Fields(line); err == nil && len(first) > 0 {
		versions.runtime = first[len(first)-1]
	}

	return versions
}

// proxySettings returns the daemon's proxy variables with credentials masked.
func proxySettings() (http, https, no string) {
	get := func(name string) string { return cmp.Or(os.Getenv(name), os.Getenv(strings.ToLower(name))) }

	return withoutPassword(get("HTTP_PROXY")), withoutPassword(get("HTTPS_PROXY")), get("NO_PROXY")
}

// withoutPassword masks the user information of a URL, as Docker does.
func withoutPassword(proxy string) string {
	scheme, rest, ok := strings.Cut(proxy, "://")
	if !ok {
		scheme, rest = "", proxy
	}

	if at := strings.LastIndex(rest, "@"); at >= 0 {
		rest = "xxxxx:xxxxx@" + rest[at+1:]
	}

	if scheme != "" {
		return scheme + "://" + rest
	}

	return rest
}

// countOpenFiles returns the number of the daemon's file descriptors, or 0 on error.
func countOpenFiles() int {
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return 0
	}

	return len(entries)
}
