package overlay

import (
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// netlinkFamilies are the kinds of netlink socket that a handle has: links and routes, and conntrack.
var netlinkFamilies = []int{unix.NETLINK_ROUTE, unix.NETLINK_NETFILTER}

// setSysctl writes a setting of the namespace of the thread it is called on, and says whether it was different. The
// name has slashes.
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
