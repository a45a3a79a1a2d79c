package doctor

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os/exec"
	"path"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
)

// kernelFeature is a kernel option that Shoal needs, and the module that provides it.
type kernelFeature struct {
	option    string
	module    string
	neededFor string
	level     Level // if it is missing
}

// kernelFeatures lists what the engine and the network need. The option names are those of Linux 6.x.
func kernelFeatures() []kernelFeature {
	return []kernelFeature{
		{"CONFIG_OVERLAY_FS", "overlay", "images", Failure},
		{"CONFIG_VETH", "veth", "containers' interfaces", Failure},
		{"CONFIG_BRIDGE", "bridge", "networks", Failure},
		{"CONFIG_VXLAN", "vxlan", "overlay networks", Failure},
		{"CONFIG_NF_TABLES", "nf_tables", "published ports", Failure},
		{"CONFIG_NFT_NAT", "nft_chain_nat", "published ports", Failure},
		{"CONFIG_NFT_MASQ", "nft_masq", "outbound container traffic", Failure},
		{"CONFIG_NFT_FIB_IPV4", "nft_fib_ipv4", "published ports", Failure},
		{"CONFIG_NF_TABLES_NETDEV", "nf_tables", "the routing mesh", Failure},
		{"CONFIG_NF_CONNTRACK_ZONES", "nf_conntrack", "the routing mesh", Failure},
		{"CONFIG_SECCOMP_FILTER", "", "seccomp profiles", Warning},
		{"CONFIG_POSIX_MQUEUE", "", "containers' message queues", Warning},
	}
}

// checkDevNull checks that /dev/null is a device. A careless root program can replace it with a regular file, and
// containers without stdin then read whatever was last written there.
func (h *Host) checkDevNull(context.Context, *Facts) []Finding {
	null, err := fs.Stat(h.Root, "dev/null")
	if err == nil && null.Mode()&fs.ModeCharDevice != 0 {
		return nil
	}
	return finding("/dev/null", Failure, "rm -f /dev/null && mknod -m 666 /dev/null c 1 3",
		"it is not a device: containers read what other programs wrote to it")
}

func (h *Host) checkKernel(context.Context, *Facts) []Finding {
	options, source := h.kernelConfig()
	modules := h.kernelModules()
	var missing, unknown []string
	level := OK
	modulesHint := ""
	for _, f := range kernelFeatures() {
		value, known := options[f.option]
		_, loaded := modules[f.module]
		switch {
		case value == "y", f.module != "" && loaded:
			continue
		case value == "m" && f.module == "": // there is no module to look for
			continue
		case known && value == "m":
			// Built as a module that is not installed.
			modulesHint = " Its modules are missing below /lib/modules/" + h.Release
		case options == nil:
			unknown = append(unknown, f.option)
			continue
		}

		missing = append(missing, fmt.Sprintf("%s (%s)", f.option, f.neededFor))
		if f.level == Failure {
			level = Failure
		} else if level == OK {
			level = f.level
		}
	}

	switch {
	case len(missing) > 0:
		remedy := "apt-get install linux-image-" + runtime.GOARCH
		if modulesHint != "" {
			remedy = "depmod -a " + h.Release
		}

		return finding("kernel", level, remedy,
			"Linux %s has no %s.%s", h.Release, strings.Join(missing, ", "), modulesHint)
	case len(unknown) > 0:
		return finding("kernel", Warning, "modprobe configs", "Linux %s has an unknown configuration: "+
			"neither /proc/config.gz nor /boot/config-%s is there, and %s is not loaded",
			h.Release, h.Release, strings.Join(unknown, ", "))
	}

	return okFinding("kernel", "Linux %s has all required features, according to %s", h.Release, source)
}

// maxKernelConfigBytes limits how much of the kernel's configuration is read. It is typically 300 KB.
const maxKernelConfigBytes = 8 << 20

// kernelConfig returns the kernel's build options and the file they came from. If there is no such file, it returns
// nil and the fallback source, /sys/module.
func (h *Host) kernelConfig() (options map[string]string, source string) {
	for _, name := range []string{"proc/config.gz", "boot/config-" + h.Release} {
		f, err := h.Root.Open(name)
		if err != nil {
			continue
		}
		defer f.Close()

		var r io.Reader = f
		if path.Ext(name) == ".gz" {
			r, err = gzip.NewReader(f)
			if err != nil {
				continue
			}
		}

		options = map[string]string{}
		for lines := bufio.NewScanner(io.LimitReader(r, maxKernelConfigBytes)); lines.Scan(); {
			if k, v, ok := strings.Cut(lines.Text(), "="); ok {
				options[k] = v
			}
		}

		return options, "/" + name
	}

	return nil, "/sys/module"
}

// kernelModules returns the modules that are loaded, built in or installed.
func (h *Host) kernelModules() map[string]struct{} {
	all := map[string]struct{}{}
	loaded, _ := fs.ReadDir(h.Root, "sys/module") // an error counts as none
	for _, d := range loaded {
		all[d.Name()] = struct{}{}
	}

	for _, file := range []string{"modules.builtin", "modules.dep"} {
		text, _ := h.readFile("lib/modules/" + h.Release + "/" + file)
		for line := range strings.Lines(text) {
			name, _, _ := strings.Cut(strings.TrimSpace(line), ":")
			name, _, _ = strings.Cut(path.Base(name), ".ko")
			all[strings.ReplaceAll(name, "-", "_")] = struct{}{}
		}
	}

	return all
}

// requiredControllers lists the cgroup controllers that container limits need.
func requiredControllers() []string { return []string{"cpu", "cpuset", "io", "memory", "pids"} }

func (h *Host) checkCgroups(context.Context, *Facts) []Finding {
	const check = "cgroups"
	missingFrom := func(have []string) (missing []string) {
		for _, c := range requiredControllers() {
			if !slices.Contains(have, c) {
				missing = append(missing, c)
			}
		}

		return missing
	}

	if text, ok := h.readFile("sys/fs/cgroup/cgroup.controllers"); ok {
		have := strings.Fields(text)
		if missing := missingFrom(have); len(missing) > 0 {
			return finding(check, Failure, enableControllersCommand(missing),
				"version 2, without %s: container limits that need them are refused", strings.Join(missing, ", "))
		}

		delegated, _ := h.readFile("sys/fs/cgroup/cgroup.subtree_control")
		if missing := missingFrom(strings.Fields(delegated)); len(missing) > 0 {
			return finding(check, Warning, "echo '+"+strings.Join(missing, " +")+
				"' > /sys/fs/cgroup/cgroup.subtree_control",
				"version 2, with %s; %s is not delegated to cgroups below the root yet",
				strings.Join(have, " "), strings.Join(missing, ", "))
		}

		return okFinding(check, "version 2, with %s, delegated", strings.Join(have, " "))
	}

	text, ok := h.readFile("proc/cgroups")
	if !ok {
		return finding(check, Failure, "mount -t cgroup2 cgroup2 /sys/fs/cgroup",
			"the kernel has none, or /proc is not mounted")
	}

	var have []string
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) == 4 && f[3] == "1" {
			have = append(have, strings.Replace(f[0], "blkio", "io", 1)) // version 1 calls io blkio
		}
	}

	if missing := missingFrom(have); len(missing) > 0 {
		return finding(check, Failure, enableControllersCommand(missing),
			"version 1, without %s: container limits that need them are refused", strings.Join(missing, ", "))
	}

	for _, c := range requiredControllers() {
		name := strings.Replace(c, "io", "blkio", 1)
		if _, err := fs.Stat(h.Root, "sys/fs/cgroup/"+name); err != nil {
			mount := fmt.Sprintf("mkdir -p /sys/fs/cgroup/%[1]s && mount -t cgroup -o %[1]s %[1]s /sys/fs/cgroup/%[1]s",
				name)
			return finding(check, Failure, mount, "version 1, and %s is not mounted", name)
		}
	}

	return okFinding(check, "version 1, with %s", strings.Join(have, " "))
}

// enableControllersCommand returns a command that enables cgroup controllers on the kernel command line and reboots.
func enableControllersCommand(names []string) string {
	args := "cgroup_enable=" + strings.Join(names, " cgroup_enable=")
	return `sed -i 's/^GRUB_CMDLINE_LINUX="/&` + args + ` /' /etc/default/grub && update-grub && reboot`
}

// program is an executable that Shoal needs from the distribution.
type program struct {
	check      string
	name       string
	pkg        string // Debian package
	minVersion [2]int // oldest tested major and minor version
}

var versionPattern = regexp.MustCompile(`v?(\d+)\.(\d+)(\.\d+)?\S*`)

func (h *Host) checkPrograms(ctx context.Context, f *Facts) []Finding {
	runc := program{
		check:      "runc",
		name:       f.Runtime,
		pkg:        "runc",
		minVersion: [2]int{1, 1},
	}
	nft := program{
		check:      "nft",
		name:       "nft",
		pkg:        "nftables",
		minVersion: [2]int{1, 0},
	}

	return append(h.checkProgram(ctx, runc), h.checkProgram(ctx, nft)...)
}

func (h *Host) checkProgram(ctx context.Context, p program) []Finding {
	install := "apt-get install " + p.pkg
	out, err := h.Run(ctx, "", p.name, "--version")
	match := versionPattern.FindStringSubmatch(string(out))
	switch {
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return finding(p.check, Failure, install, "the program %s is not installed", p.name)
	case err != nil:
		return finding(p.check, Failure, install, "%s --version does not work: %s", p.name, err)
	case match == nil:
		return finding(p.check, Warning, install, "%s does not report its version", p.name)
	}

	installed := strings.TrimPrefix(match[0], "v")
	major, _ := strconv.Atoi(match[1])
	minor, _ := strconv.Atoi(match[2])
	if major < p.minVersion[0] || major == p.minVersion[0] && minor < p.minVersion[1] {
		return finding(p.check, Warning, install,
			"version %s is older than %d.%d, the oldest tested version", installed, p.minVersion[0], p.minVersion[1])
	}

	return okFinding(p.check, "version %s", installed)
}
