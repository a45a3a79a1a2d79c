package doctor

import (
	"io/fs"
	"strings"
)

// System returns the host's distribution.
func (h *Host) System() System { return ReadSystem(h.Root) }

// kernelRemedy returns the way to a kernel that has all that Shoal needs: a command or, where none is enough, advice
// to append to a finding.
func (s System) kernelRemedy() (advice, command string) {
	if s.ID == "ubuntu" && s.Version == "22.04" && !s.Pi {
		return "", s.InstallCommand("linux-generic-hwe-22.04") + " && reboot"
	}

	return "; boot your distribution's general kernel, 5.16 or later: see 'shoal docs install'", ""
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

	return "; remove cgroup_disable from the kernel's command line", ""
}
