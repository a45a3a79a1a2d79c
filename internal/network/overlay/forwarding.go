package overlay

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/network"
)

// forwardingSwitches holds the sysctl that turns on forwarding for each family, below /proc/sys.
var forwardingSwitches = map[network.Family]string{
	network.IPv4: "net/ipv4/ip_forward",
	network.IPv6: "net/ipv6/conf/all/forwarding",
}

// forwardingEffects matches the sysctls that change with each switch, by the kernel's doing or ours.
var forwardingEffects = map[network.Family][]string{
	network.IPv4: {"net/ipv4/conf/*/forwarding", "net/ipv4/conf/all/accept_redirects"},
	network.IPv6: {"net/ipv6/conf/*/forwarding", "net/ipv6/conf/*/accept_ra"},
}

// sysctlConfigs matches the files from which a host sets its sysctls at boot; see sysctl.d(5).
var sysctlConfigs = []string{"/etc/sysctl.conf", "/etc/sysctl.d/*.conf", "/run/sysctl.d/*.conf",
	"/usr/local/lib/sysctl.d/*.conf", "/usr/lib/sysctl.d/*.conf"}

const forwardingFormat = durable.Format(1)

// forwardingNote records a host as it was before we turned on forwarding.
type forwardingNote struct {
	Sysctls map[string]string
	Links   []string
}

// forwardingFile is beside the namespaces, because a reboot resets the sysctls too.
func (k *Kernel) forwardingFile(f network.Family) string {
	return filepath.Join(k.cfg.NetnsDir, fmt.Sprintf("forwarding-%d.json", f))
}

// noteForwarding saves what restoreForwarding needs, if forwarding is off. It must run in the host's namespace. Without
// the note forwarding merely stays on, so a failure is only logged.
func (k *Kernel) noteForwarding(f network.Family) {
	if readSysctl(forwardingSwitches[f]) != "0" {
		return
	}

	note := forwardingNote{Sysctls: map[string]string{}}
	for _, pattern := range forwardingEffects[f] {
		names, _ := fs.Glob(os.DirFS("/proc/sys"), pattern) // the pattern is valid
		for _, name := range names {
			note.Sysctls[name] = readSysctl(name)
		}
	}

	links, err := k.nl.LinkList()
	for _, l := range links {
		note.Links = append(note.Links, l.Attrs().Name)
	}
	if err == nil {
		err = forwardingFormat.Write(k.forwardingFile(f), note)
	}
	if err != nil {
		k.cfg.Log.Warn("cannot note the sysctls that `shoal uninstall` would restore", "error", err)
	}
}

// readSysctl returns a sysctl of the calling thread's namespace, or "" if there is none.
func readSysctl(name string) string {
	value, _ := os.ReadFile(filepath.Join("/proc/sys", name))
	return strings.TrimSpace(string(value))
}

// restoreForwarding turns forwarding off if we turned it on and nobody else seems to need it. Otherwise it returns a
// sentence that says why it stays. It must run in the host's namespace, after our interfaces are gone.
func (k *Kernel) restoreForwarding(f network.Family) (kept string, err error) {
	name := forwardingSwitches[f]
	key := strings.ReplaceAll(name, "/", ".")
	if readSysctl(name) != "1" {
		return "", nil
	}

	var note forwardingNote
	if forwardingFormat.Read(k.forwardingFile(f), &note) != nil {
		if f == network.IPv6 { // most hosts never get it from us
			return "", nil
		}

		return key + " stays 1: Shoal has no note of having turned it on.", nil
	}

	links, err := k.nl.LinkList()
	if err != nil {
		return "", fmt.Errorf("list interfaces: %w", err)
	}
	if l := findForwardingUser(links, note.Links); l != "" {
		return fmt.Sprintf("%s stays 1: the interface %s may need it.", key, l), nil
	}
	if file := findEnablingConfig(sysctlConfigs, name); file != "" {
		return fmt.Sprintf("%s stays 1: %s sets it.", key, file), nil
	}

	if _, err := setSysctl(name, "0"); err != nil {
		return "", err
	}
	for _, effect := range slices.Sorted(maps.Keys(note.Sysctls)) {
		if _, err := setSysctl(effect, note.Sysctls[effect]); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}

	return "", nil
}

// findForwardingUser returns an interface whose owner may have found forwarding on, and relies on it: a bridge, such as
// Docker's or libvirt's, or any that is not among the earlier ones, such as a VPN's.
func findForwardingUser(links []netlink.Link, earlier []string) string {
	for _, l := range links {
		if name := l.Attrs().Name; l.Type() == "bridge" || !slices.Contains(earlier, name) {
			return name
		}
	}

	return ""
}

// findEnablingConfig returns a file that matches one of the patterns and sets a sysctl to 1, or "".
func findEnablingConfig(patterns []string, name string) string {
	setting := regexp.MustCompile(`(?m)^\s*-?` + strings.ReplaceAll(name, "/", "[./]") + `\s*=\s*1\s*$`)
	for _, pattern := range patterns {
		files, _ := filepath.Glob(pattern) // the pattern is valid
		for _, file := range files {
			if data, err := os.ReadFile(file); err == nil && setting.Match(data) {
				return file
			}
		}
	}

	return ""
}
