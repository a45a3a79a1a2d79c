package doctor

import (
	"context"
	"strings"
)

// engineDomain is the SELinux type in which container engines run.
const engineDomain = "container_runtime_t"

// checkSELinux says what SELinux does for containers, and whether the daemon runs as a container engine. It has no
// finding where SELinux is off.
func (h *Host) checkSELinux(_ context.Context, f *Facts) []Finding {
	enforce, isOn := h.readFile("sys/fs/selinux/enforce")
	if !isOn {
		return nil
	}

	mode := "permissive"
	if enforce == "1" {
		mode = "enforcing"
	}

	if domain := h.daemonDomain(); f.Running && domain != "" && domain != engineDomain {
		remedy := "shoal setup --selinux load && systemctl restart shoal"
		if install := h.System().InstallCommand("container-selinux"); install != "" {
			remedy = install + " && " + remedy
		}

		return finding("selinux", Warning, remedy, "%s, and shoald runs as %s, not as %s", mode, domain, engineDomain)
	}

	return okFinding("selinux", "%s; containers are not labeled, as by default in Docker", mode)
}

// daemonDomain returns the SELinux type of this process if it is the daemon, or "".
func (h *Host) daemonDomain() string {
	name, _ := h.readFile("proc/self/comm")
	label, _ := h.readFile("proc/self/attr/current") // USER:ROLE:TYPE:LEVEL
	if parts := strings.Split(strings.TrimRight(label, "\x00"), ":"); name == "shoald" && len(parts) > 2 {
		return parts[2]
	}
	return ""
}
