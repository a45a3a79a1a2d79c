package sockets

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Listener is a socket that a process has bound.
type Listener struct {
	Protocol string // "tcp" or "udp"
	Addr     netip.AddrPort
	Owner    string // as from [Owner]
}

// HeldByDocker returns Docker's listeners in the calling thread's namespace. Its rules forward a published port, but
// it also binds each: docker-proxy or dockerd a container's, and dockerd those of its routing mesh.
func HeldByDocker() []Listener { return heldBy("dockerd", "docker-proxy") }

// heldBy returns the listeners of the processes with one of the names.
func heldBy(names ...string) (found []Listener) {
	owners := map[string]string{} // by the target of a descriptor's link
	for dir, name := range findProcesses(names...) {
		fds, _ := filepath.Glob(filepath.Join(dir, "fd", "*")) // the pattern is valid
		for _, fd := range fds {
			if to, err := os.Readlink(fd); err == nil {
				owners[to] = describeProcess(name, dir)
			}
		}
	}

	if len(owners) == 0 {
		return nil
	}

	for _, protocol := range []string{"tcp", "udp"} {
		for _, s := range listListening(protocol) {
			if owner, ok := owners["socket:["+s.inode+"]"]; ok {
				found = append(found, Listener{protocol, netip.AddrPortFrom(s.addr, s.port), owner})
			}
		}
	}

	return found
}

// findProcesses returns the processes with one of the names, by their directories in /proc.
func findProcesses(names ...string) map[string]string {
	found := map[string]string{}
	dirs, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, dir := range dirs {
		if name := readProcessName(dir); slices.Contains(names, name) {
			found[dir] = name
		}
	}

	return found
}

// readProcessName returns the name of the process with a directory in /proc, or "" if it has ended.
func readProcessName(dir string) string {
	name, _ := os.ReadFile(filepath.Join(dir, "comm"))
	return strings.TrimSpace(string(name))
}

func describeProcess(name, dir string) string {
	return fmt.Sprintf("process %s (%s)", name, filepath.Base(dir))
}
