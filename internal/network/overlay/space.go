package overlay

import (
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// netlinkFamilies are the sockets of the host's netlink handle: one for links and routes, one for conntrack.
var netlinkFamilies = []int{unix.NETLINK_ROUTE, unix.NETLINK_NETFILTER}

// setSysctl sets a sysctl in the calling thread's namespace and reports whether its value changed. name is a path
// relative to /proc/sys.
func setSysctl(name, value string) (bool, error) {
	path := filepath.Join("/proc/sys", name)
	old, err := os.ReadFile(path)
	if err != nil {
		return false, err
	}
	if strings.TrimSpace(string(old)) == value {
		return false, nil
	}

	return true, os.WriteFile(path, []byte(value), 0o644)
}
