package doctor

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// engineDomain is the SELinux type in which container engines run.
	engineDomain = "container_runtime_t"
	// maxDenials is how many different denials a finding quotes.
	maxDenials = 3
)

var (
	// denial matches the audit record of an access that SELinux has refused. Its groups are the time, the permissions,
	// the program, the types of the process and of the object, and the object's class.
	denial = regexp.MustCompile(`audit\((\d+)\.\d+:\d+\): avc: +denied +\{ ([\w ]+) \} .*comm="?([!#-~]+)"? .*` +
		`scontext=\w+:\w+:(\w+)\S* tcontext=\w+:\w+:(\w+)\S* tclass=(\w+) permissive=0`)
	// ourDenial matches those that concern containers or Shoal's programs.
	ourDenial = regexp.MustCompile(`shoal|runc|crun|container|spc_t`)
)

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

// selinuxDenials describes what SELinux has refused to containers and to Shoal since a time, or returns "". The records
// are auditd's if that runs, and otherwise the kernel's.
func (h *Host) selinuxDenials(ctx context.Context, since time.Time) string {
	if enforce, _ := h.readFile("sys/fs/selinux/enforce"); enforce != "1" {
		return ""
	}

	// Either may be missing, and ausearch fails if it finds nothing.
	audit, _ := h.Run(ctx, "", "ausearch", "--input-logs", "--raw", "--message", "AVC", "--start", "recent")
	kernel, _ := h.Run(ctx, "", "dmesg")

	denials := parseDenials(string(audit)+"\n"+string(kernel), since)
	if len(denials) == 0 {
		return ""
	}
	return "SELinux denied " + strings.Join(denials, "; ")
}

// parseDenials describes the first of our denials in a log that are not older than since.
func parseDenials(log string, since time.Time) (found []string) {
	for line := range strings.Lines(log) {
		m := denial.FindStringSubmatch(line)
		if m == nil || !ourDenial.MatchString(line) {
			continue
		}

		at, _ := strconv.ParseInt(m[1], 10, 64)
		text := m[3] + " (" + m[4] + ") { " + m[2] + " } on a " + m[6] + " of " + m[5]
		if at >= since.Unix() && len(found) < maxDenials && !slices.Contains(found, text) {
			found = append(found, text)
		}
	}

	return found
}
