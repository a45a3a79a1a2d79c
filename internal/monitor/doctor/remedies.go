package doctor

import (
	"io/fs"
	"runtime"
	"strconv"
	"strings"
)

// System returns the host's distribution.
func (h *Host) System() System { return ReadSystem(h.Root) }

// isBefore reports whether the system is known to be older than this major version.
func (s System) isBefore(major int) bool {
	text, _, _ := strings.Cut(s.Version, ".")
	own, err := strconv.Atoi(text)
	return err == nil && own < major
}

// kernelRemedy returns the way to a kernel that has all that Shoal needs: a command or, where none is enough, advice
// to append to a finding.
func (s System) kernelRemedy() (advice, command string) {
	install := func(pkg string) string { return s.InstallCommand(pkg) + " && reboot" }
	switch {
	case s.ID == "ubuntu" && (s.isBefore(22) || s.Pi && s.isBefore(24)):
		return "; move to Ubuntu 24.04 or later", ""
	case s.ID == "ubuntu" && s.Version == "22.04":
		return "", install("linux-generic-hwe-22.04")
	case s.Family == Debian && s.Pi:
		return "", "apt-get update && apt-get full-upgrade && reboot"
	case s.ID == "ubuntu":
		return "", install("linux-generic")
	case s.ID == "debian" && s.isBefore(12):
		return "; move to Debian 12 or later", ""
	case s.ID == "debian":
		return "", install("linux-image-" + runtime.GOARCH)
	case s.ID == "amzn" && s.isBefore(2023):
		return "; move to Amazon Linux 2023", ""
	case s.Family == RHEL && s.isBefore(9):
		return "; move to release 9.2 or later", ""
	case s.Family == RHEL:
		return "", s.upgradeCommand("kernel") + " && reboot"
	case s.Family == SUSE:
		return "", s.upgradeCommand("kernel-default") + " && reboot"
	}

	return "; boot your distribution's general kernel, 5.16 or later", ""
}

// controllerRemedy is like kernelRemedy, for cgroup controllers that are missing.
func (h *Host) controllerRemedy(names []string) (advice, command string) {
	system := h.System()
	if system.Pi { // its firmware disables the memory controller, and only its kernels know cgroup_enable
		file := "boot/firmware/cmdline.txt"
		if _, err := fs.Stat(h.Root, file); err != nil {
			file = "boot/cmdline.txt"
		}

		return "", "sed -i '1s/$/ cgroup_enable=" + strings.Join(names, ",") + "/' /" + file + " && reboot"
	}

	if cmdline, _ := h.readFile("proc/cmdline"); !strings.Contains(cmdline, "cgroup_disable=") {
		return system.kernelRemedy()
	}

	const editGRUB = `sed -i 's/cgroup_disable=[a-z_,]*//g' /etc/default/grub`
	switch system.Family {
	case Debian:
		return "", editGRUB + " && update-grub && reboot"
	case RHEL:
		return "", "grubby --update-kernel=ALL --remove-args=cgroup_disable && reboot"
	case SUSE:
		return "", editGRUB + " && grub2-mkconfig -o /boot/grub2/grub.cfg && reboot"
	}

	return "; remove cgroup_disable from the kernel's command line", ""
}
